// Command lock runs commands under Redis locks, and inspects or breaks locks.
//
//	lock run migrate -- ./migrate   run a command on one machine at a time
//	lock ls 'job:*'                 list the locks in use
//	lock show migrate               show a lock's holder and waiters
//	lock break migrate              revoke a lock whose holder is stuck
//
// It connects to --url or REDIS_URL. Without either, lock run exits with 64, and the other subcommands use
// localhost:6379. Run "lock help" for the options, and see the [guide] for cron and systemd.
//
// # Connecting
//
// With Cluster or Sentinel, the dial and read timeouts are a tenth of the TTL. With Sentinel, they drop to a
// twentieth once the command has connected. Each is at least 1 s and at most 5 s. The URL options dial_timeout and
// read_timeout override them.
//
// A renewed --cert takes effect without a restart.
//
// # Running a command
//
// With -n and --min-hold, the key is first written for up to two minutes, or for --ttl if that is longer, so that
// it outlasts the retries of other machines. A crash near the start blocks the name for that long.
//
// A run pauses if Redis has just started and may have lost locks. At a loopback address or a Unix socket, it does so
// only if it began before Redis did, or if Redis 7 or later has loaded a snapshot. On a cluster, pass --cluster, or a
// run counts as having begun after Redis.
//
// Do not nest runs of one name. The inner run tries once and never waits, because it could be waiting for the
// outer one. It therefore exits with 75 if either run is a writer, and with -s or --permits whenever a writer is
// waiting or no permit is free. If only the outer of two nested runs has --fence, the command inherits the outer
// LOCK_FENCE.
//
// If the command exits with 0, work that it has left in the background keeps the lock until it ends. With -o, the lock
// is released as soon as the command exits, and no longer covers that work. Use the flag for a watchdog that starts a
// service, for example, or for "git commit", which can start a garbage collection in the background.
//
// Background work that never ends keeps the lock. For example, after "exec > >(tee log) 2>&1", tee runs until every
// process has closed its pipe. So in such a script, start a daemon with ">/dev/null 2>&1", or the run never ends.
//
// In nested runs, -o leaves a process running only if every run has the flag. If that process later calls lock run
// with the same name, it must unset LOCK_HELD first. Otherwise its run counts as nested, and does not wait.
//
// A plain lock and a read-write lock have separate keys, so each run checks the other lock of its name once it holds
// its own. It polls while the other has a holder, and ignores the other's --min-hold. A plain run keeps its lock
// meanwhile, and so can starve runs with -s or -x: on a busy name, pass -x to every writer. To break the reader that a
// plain run waits for, pass --read-write to lock break. The check is skipped if the Redis user may not read the other
// key. On a cluster, a run needs the nodes of both keys, unless --prefix has a hash tag.
//
// A semaphore does not exclude a plain lock or a read-write lock of the same name.
// All runs of a semaphore must pass the same --permits. Change the number while no run holds a permit, or call
// semaphore.Resize from Go.
//
// # Signals
//
// The command's processes get SIGTERM when --max-hold passes, or when the lock is broken or cannot be renewed. If
// renewals keep failing, it comes --grace (by default a quarter of the TTL) before the lease would expire. SIGKILL
// follows after --grace, or sooner if the lease would expire. If the command survives SIGKILL for two seconds, as on a
// hung disk, lock run prints one warning. It goes on waiting, and keeps the lock if it still has it. On Linux with
// /proc, the same applies to the command's descendants. Elsewhere, lock run waits only a second for those, because
// they may be zombies.
//
// SIGTERM, SIGINT, SIGHUP, SIGQUIT and SIGABRT end the wait for background work, and the exit status is then 128 plus
// the signal's number. If the command exits after such a signal, what it leaves behind gets only --grace, and after
// SIGTERM it is stopped at once. The lock is released once all processes are gone. On Linux without /proc, signals
// reach only the command's process group.
//
// On Linux with /proc, the command's parent is a second process, lock-guard, which kills all descendants if lock run
// dies. It passes signals on to lock run. Its process name is "exe", so find it with "pgrep -f lock-guard". If both
// get SIGKILL, only the command itself is killed, and even that survives if it has changed its user.
//
// With --single-child and a terminal, ps shows a further process, signal-filter, which detects the signals that were
// sent to the whole process group.
//
// On Linux the command stays in the caller's process group, as under flock. If it uses "kill 0" or "kill -- -$$", give
// it a group of its own: "lock run NAME setsid ./job". A signal sent to the shared group, other than by the terminal,
// can reach the command twice: once directly and once forwarded.
//
// # Under systemd
//
// These are the reasons for the settings of the unit in the [guide]:
//
//   - After systemctl stop, the status is 130 if lock run was still waiting, and 143 if SIGTERM killed the command.
//     SuccessExitStatus makes both count as a clean stop.
//   - lock run exits if it loses the lock, or gets SIGHUP while it waits. Without Restart=always, each such exit could
//     leave one machine fewer to run the service.
//   - After=network.target keeps the network up during a shutdown, so that lock run can renew the lock while the
//     service stops, and then release it.
//
// systemd starts a service with SIGPIPE ignored, but the command does not inherit that from lock run.
//
// # In a container
//
// lock run reaps orphans, so it can be a container's first process. In that case, have your script wait for its
// background work, as in "work & wait $!", or that work is stopped. Under an init such as tini, lock run instead waits
// for all background work, even an idle helper. Pass -o to leave such a helper running, or --grace to stop it.
//
// Pass --single-child as the [guide] describes for systemd, and also under "docker run -t" if the image's stop signal
// is SIGINT, SIGQUIT or SIGWINCH.
//
// # Differences from flock
//
//   - A name is text, and not a file. If a script locks "$0", then ./job and /opt/job are different locks, and both
//     can run at once. Use a fixed name.
//   - flock returns when the command exits, whereas lock run also waits for the command's background work, even for
//     an idle helper. Pass -o to leave that work running, or --grace to stop it after that time.
//   - Without -o, a daemon, which is a process that has left the session, is stopped once --grace has passed and
//     all background work has ended. Whatever a failed command leaves behind is stopped after --grace.
//   - Even with -o, the command's processes are stopped if the lock is lost, or if lock run is told to stop while the
//     command runs.
//   - SIGTERM and SIGHUP would kill only flock itself. lock run forwards them, and holds the lock until the command
//     exits.
//   - The command resumes after Ctrl-Z.
//   - -c runs /bin/sh instead of $SHELL, so bash's syntax, such as "&>log", may not work.
//   - There is no form that locks a file descriptor, as "flock 9" does for the rest of the calling script. Move those
//     lines into a script of their own, or pass them to -c.
//
// # Inspecting and breaking
//
// Without --json, lock show also reports a missing majority, or a recent grace period if the lock is free. lock doctor
// does not mark a missing majority as bad.
//
// After a claim is broken, ExtendClaim fails, but the name can stay locked for all of the remaining time. If several
// permits of a semaphore are held, lock break --now refuses to free one until it has been broken without --now.
//
// # Exit status
//
// "lock help" lists the usual statuses. These cases also occur:
//
//	69       the lock could not be renewed just before the command was to start
//	75       the lock became free or got another holder while lock break asked for confirmation
//	126      the command is not executable
//	127      the command was not found
//	128 + N  signal N killed the command
//	130      the command failed after Ctrl-C
//
// -E does not replace 76, because during the pause after a restart or a grace period the job may not be running
// anywhere. With --verbose, -E 0 does not suppress the message that the lock is held.
//
// [guide]: https://github.com/lock/lock/blob/main/docs/command.md
package main
