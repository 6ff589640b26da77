// Package lockcron runs the jobs of github.com/go-co-op/gocron in one process at a time. With [Campaign], the
// processes elect a leader, which runs all jobs, and a run is missed if no process leads when it is due. With
// [NewScheduler], they share the runs as follows. See also the [glossary].
//
// # How a run is shared
//
// Every process schedules the same jobs. When a job is due, each process tries to lock the job's name, so
// that two runs cannot overlap. The winner then leaves a key in Redis, called a mark, for the scheduled time, and
// starts the job. A process that finds the lock held or the time marked skips the run. The mark names the
// scheduled time and not the current one, so a process that is late finds it too.
//
// Each process counts the interval of a job such as [gocron.DurationJob] from its own start, so their
// scheduled times differ. For such a job, time is divided into fixed intervals, which are marked too.
// For example, an hourly job runs in the first process in which it becomes due after each full hour in UTC.
//
// # Outages
//
// A run that is due in an outage or a grace period is retried for 30 s, or for just under half of any
// minimum hold if that is less. To choose another time, set [lock.WithRetryWindow] to at most a minute.
// Zero turns the retries off, but a run still waits for the pause after a restart. A waiting run counts towards
// [gocron.WithLimitConcurrentJobs]. If the job is due again meanwhile, gocron drops or queues those runs.
//
// gocron cannot stop a job whose lock is lost. So if an outage ends the lock, the process acquires it
// again. To leave time for that, a run that has retried starts up to 3 s after it gets the lock. It is
// skipped if another caller is waiting by then, because that may be the previous run.
//
// # Limits
//
// Make jobs idempotent. A run can be repeated if its mark cannot be written, is lost, or expires before a process
// reaches the run. A mark lasts until at least two minutes after the job is next due, or for at least an hour if it
// is never due again. The mark of RunNow lasts for two minutes.
//
// A run is missed if it is due before the lease of a crashed holder has expired. A queued run is dropped if the job's
// next time is over a minute past, and its process has meanwhile skipped a run of that name or lost the lock.
// A run can also be missed if a process shuts down or updates the job while it is acquiring the lock, because
// the others have skipped the run by then. That can take seconds if many jobs are due. The process logs the skip.
// On a Redlock, late replies can make all processes skip a run silently.
//
// After a flush of Redis, or in the last seconds of a long outage, a run can overlap with the previous one.
// [The manual] says what to expect of each schedule and option.
//
// The package logs to slog.Default() when a run waits over a second for Redis, or a failure skips it.
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
// [The manual]: https://github.com/lock/lock/blob/main/docs/jobs.md#schedules-and-options
package lockcron
