// Package lockcron runs the jobs of github.com/go-co-op/gocron in one process at a time. With
// [NewScheduler], the processes share the runs. With [Campaign], they elect a leader, which runs all jobs.
//
// # How a run is shared
//
// Every process schedules the same jobs. When a job is due, each process tries to lock the job's name, so
// that two runs cannot overlap. The winner then leaves a mark in Redis for the scheduled time, and starts
// the job. A process that finds the lock held or the time marked skips the run. Because the mark names the
// scheduled time and not the current one, the processes agree on it even if one is late or its clock is wrong.
//
// Each process counts the interval of a job such as [gocron.DurationJob] from its own start, so their
// scheduled times differ. Such a job also marks the interval on the clock in which it is due. With an
// interval of an hour, the first process that is due in each hour runs it.
//
// A mark lasts until two minutes after the job is next due, because a process that is later than that
// moves on to the newer time. The mark of a job's last run lasts for an hour.
//
// # Outages
//
// A run that is due in an outage or a grace period is retried for 30 s, or for just under half of any
// minimum hold if that is less. To choose another time, set [lock.WithRetryWindow] to at most a minute.
// Zero turns the retries off. A run always waits for [the pause after a restart]. While it waits, it
// counts towards [gocron.WithLimitConcurrentJobs], and can replace later runs of its job.
//
// gocron cannot stop a job whose lock is lost. So if an outage ends the lock, the process acquires it
// again. To leave time for that, a run that has retried starts up to 3 s after it gets the lock, and is
// skipped if another caller is waiting for the lock by then.
//
// # Limits
//
// A run can be repeated if Redis loses its mark, or if a scheduler has queued it for longer than the mark
// lasts. It is missed if it is due before the lease of a crashed holder has expired. After a flush of
// Redis, or in the last seconds of a long outage, it can overlap with the previous run. So make jobs
// idempotent. [The manual] has recipes for a job that must succeed, or must stop when its lock is lost.
//
// The package logs to slog.Default() when a run waits over a second for Redis, or is skipped because of a
// failure. It does not log that another process has a run, or leads.
//
// [the pause after a restart]: https://github.com/lock/lock/blob/main/docs/guarantees.md#after-a-restart
// [The manual]: https://github.com/lock/lock/blob/main/docs/jobs.md#gocron
package lockcron
