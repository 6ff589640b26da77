// Package leader keeps one process of a fleet in the lead, as long as it runs, and has another take over after that: for control loops,
// schedulers and consumers of which there must be one.
//
// The leader holds a lock. Its context is cancelled before another process can lead. client-go's leaderelection and etcd's Election do not
// guarantee that:
//
//	                               this package             client-go leaderelection       etcd Election
//	the leader's context ends      before another leads     when it has failed to renew    never: watch Session.Done
//	numbers for a resource to ask  WithClockFencing         none                           Election.Rev
//	the next leads after a stop    a round trip             up to RetryPeriod, 2 s         a round trip
//	the next leads after a crash   the TTL, 10 s            LeaseDuration, 15 s            the session's TTL, 60 s
//
// As with any lock, a process can be stopped between its last look at its context and what it does next. Where that matters, have the
// resource ask for a fence: example_test.go does.
package leader

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
)

// Run waits until this process leads under the name, and then runs lead. It returns nil when lead does: then another leads. If lead fails or the
// lead is lost, Run waits for its turn again, after a pause that grows up to a second. So it returns when ctx ends, with its error, or
// when Redis refuses for good, with an error of Locker.Acquire.
//
// The context of lead ends with ctx, and when the lead is lost: lead should then return soon. WithMaxWait has no bearing on Run. Errors of
// lead are logged to slog.Default(), at most once a minute. A semaphore with several
// permits is refused.
func Run(ctx context.Context, l *lock.Locker, name string, lead func(ctx context.Context) error) error {
	l = l.With(lock.WithMaxWait(0), lock.WithExclusive())
	var pause sched.Backoff
	var failures observe.Throttle
	for {
		led := time.Time{}
		err := l.Do(ctx, name, func(ctx context.Context) error {
			led = time.Now()
			return lead(ctx)
		})
		switch {
		case err == nil, led.IsZero() && !errors.Is(err, lock.ErrUnknown) && !errors.Is(err, lock.ErrHeld):
			return err
		case !led.IsZero() && time.Since(led) > time.Minute:
			pause = sched.Backoff{} // it has led well
		}
		if ctx.Err() == nil && !led.IsZero() {
			failures.Add()
			if n, due := failures.Due(); due {
				observe.Warn(nil, "lock: leader failed; rejoining the election", "name", name, "error", err, "times", n)
			}
		}
		if !sched.Sleep(ctx, pause.Next(0)) {
			return ctx.Err()
		}
	}
}

// every is how often Watch asks.
const every = time.Second

// Watch returns who leads under the name, at first and after each change, until ctx ends or the loop does. It asks Redis once a second.
// Held is false while nobody leads; Owner tells who does, if the leader uses lock.WithOwner. An error is told too, once, and does not end the loop.
func Watch(ctx context.Context, l *lock.Locker, name string) iter.Seq2[lock.Info, error] {
	return func(yield func(lock.Info, error) bool) {
		var last lock.Info
		failed, first := false, true
		for ; ctx.Err() == nil; sched.Sleep(ctx, every) {
			info, err := l.Inspect(ctx, name)
			switch {
			case ctx.Err() != nil:
				return
			case err != nil && failed, err == nil && !failed && !first && info.Token == last.Token && info.Held == last.Held:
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
