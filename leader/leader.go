// Package leader elects one leader among a group of processes, and a successor
// when it stops. Use it for control loops, schedulers and consumers that must
// run as a single instance.
//
// The leader is the process that holds a lock. Under the assumptions in the
// Guarantee section of package lock, the leader's context is cancelled before
// another process can lead. client-go's leaderelection and etcd's Election do
// not guarantee that:
//
//	                       this package          client-go            etcd Election
//	leader's context ends  before another leads  when renewal fails   never: watch Session.Done
//	time to stop           TTL/10, 1 s           up to 5 s            none
//	fencing token          WithClockFencing      none                 Election.Rev
//	failover on shutdown   a round trip          ≤ RetryPeriod, 2 s   a round trip
//	failover on a crash    the TTL, 10 s         LeaseDuration, 15 s  the session's TTL, 60 s
//
// If a leader needs longer to stop, set [lock.WithTimeToStop], so that it does not
// overlap with its successor.
//
// As with any lock, a process can stall between checking its context and
// acting. Where that matters, have the resource that the leader writes to check
// a [fencing token], as the example does.
//
// [fencing token]: https://github.com/lock/lock/blob/main/docs/fencing.md
package leader

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/capture"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
)

// Run waits until this process is the leader for name, then calls lead. If lead
// returns nil, Run gives up leadership and returns nil. If lead fails or
// leadership is lost, Run rejoins the election after a backoff of up to 250 ms.
// Run returns an error only if lead is nil, ctx ends or [lock.Locker.Acquire]
// fails permanently. It keeps waiting during the pause after a restart or a grace
// period (see [lock.WithGracePeriod]), and while too few replicas reply (see
// [lock.WithReplicas]).
//
// The context passed to lead is cancelled when ctx ends or leadership is lost,
// and lead should return promptly, but [let a commit finish]. Run logs errors
// from lead to the logger of l, at most once a minute. If lead fails after ctx has
// ended, Run logs that error and returns ctx's error. An error that is or wraps the
// context's error or cause counts as a clean stop, and is not logged, unless
// it is joined with another error.
//
// Run ignores WithMaxWait and WithLinger. It returns an error if l is the read
// side of a read-write lock or a semaphore with several permits, because those
// allow several holders.
//
// Leaders are not balanced: if every process calls Run for many names, such as
// shards, the first to start leads them all. To spread them out, copy
// [examples/partitions].
//
// [let a commit finish]: https://github.com/lock/lock/blob/main/docs/usage.md#writing-the-function
// [examples/partitions]: https://github.com/lock/lock/tree/main/examples/partitions
func Run(ctx context.Context, l *lock.Locker, name string, lead func(ctx context.Context) error) error {
	if lead == nil {
		return l.Do(ctx, name, nil) // reports the nil function without locking
	}
	name = strings.Clone(name)
	l = l.With(lock.WithMaxWait(0), lock.WithLinger(0), lock.WithExclusive())
	ctx = AsElection(ctx, name)
	var pause sched.Backoff
	var failures observe.Throttle
	var logger *slog.Logger
	for {
		var led time.Time
		var failure error // lead's error, unless it has only stopped
		err := l.Do(ctx, name, func(held context.Context) error {
			led, logger = time.Now(), observe.LoggerOf(held)
			err := lead(held)
			if !onlyStopped(err, ctx.Err(), context.Cause(ctx), held.Err(), context.Cause(held)) {
				failure = err
			}
			return err
		})
		switch {
		case err == nil, led.IsZero() && !errors.Is(err, lock.ErrUnknown) && !errors.Is(err, lock.ErrHeld):
			return err
		case !led.IsZero() && time.Since(led) > time.Minute:
			pause = sched.Backoff{} // a long term resets the backoff
		}
		switch stopping := ctx.Err() != nil; {
		case stopping && failure != nil:
			observe.Warn(logger, "lock: leader failed while stopping", "name", name, "error", failure)
		case !stopping && !led.IsZero():
			failures.Add()
			if n, due := failures.Due(); due {
				observe.Warn(logger, "lock: leader failed; rejoining the election",
					"name", name, "error", err, "times", n)
			}
		}
		if !sched.Sleep(ctx, pause.Next(0)) {
			return ctx.Err()
		}
	}
}

// AsElection returns a context whose calls on the named lock count as a leader election,
// so that lockprom and lockotel do not report a long hold or wait as stuck. [Run] does
// this itself. Use AsElection only if you compete for leadership without Run.
func AsElection(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, capture.ElectionKey{Name: strings.Clone(name)}, true)
}

// onlyStopped reports whether err says no more than one of the reasons to stop. In
// errors.Join(ctx.Err(), save()), each part counts.
func onlyStopped(err error, reasons ...error) bool {
	includesErr := func(reason error) bool { return errors.Is(reason, err) } // a cause can be joined too
	if joined, ok := err.(interface{ Unwrap() []error }); ok && !slices.ContainsFunc(reasons, includesErr) {
		return !slices.ContainsFunc(joined.Unwrap(), func(part error) bool { return !onlyStopped(part, reasons...) })
	}
	return slices.ContainsFunc(reasons, func(reason error) bool { return errors.Is(err, reason) })
}

// pollInterval is how often Watch queries Redis.
const pollInterval = time.Second

// Watch yields the current leader for name, and then each change of leader,
// until ctx ends or the loop exits. It polls Redis once a second. Info.Held is
// false while there is no leader. Info.Owner identifies the leader if that
// process uses lock.WithOwner. If polling fails several times in a row, Watch
// yields only the first error, and it keeps polling.
func Watch(ctx context.Context, l *lock.Locker, name string) iter.Seq2[lock.Info, error] {
	name = strings.Clone(name)
	return func(yield func(lock.Info, error) bool) {
		var last lock.Info
		failed, first := false, true
		for ; ctx.Err() == nil; sched.Sleep(ctx, pollInterval) {
			info, err := l.Inspect(ctx, name)
			switch {
			case ctx.Err() != nil:
				return
			case err != nil && failed,
				err == nil && !failed && !first && info.Token == last.Token && info.Held == last.Held:
				continue
			case err == nil:
				last, first = info, false
			}
			failed = err != nil
			if !yield(info, err) {
				return
			}
		}
	}
}
