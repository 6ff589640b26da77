// Package locktest provides an in-memory Store, so that code that uses locks
// can be tested without Redis. Run go mod tidy after you import it. In this
// test, job is your function, which must run for a minute or more unless it is
// cancelled:
//
//	func TestJobStopsWhenLockIsLost(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) { // virtual time: no real waiting
//			locks := locktest.New(t)
//			locker := lock.NewWithStore(locks) // add your production options
//			done := make(chan error, 1)
//			go func() { done <- locker.Do(t.Context(), "job", job) }()
//			synctest.Wait() // until the job is running
//			locks.Lose(locker.Key("job"))
//			lost := time.Now()
//			select {
//			case err := <-done:
//				if took := time.Since(lost); !errors.Is(err, lock.ErrLost) || took > 15*time.Second {
//					t.Errorf("got %v after %v, want ErrLost within 15s", err, took)
//				}
//			case <-time.After(time.Hour):
//				t.Error("the job did not stop")
//			}
//		})
//	}
//
// Do returns ErrLost even if the job ignores its context, so only the limit of 15 s
// shows that the job stopped. The holder notices the loss at its next renewal, so
// keep that limit longer than a third of the TTL, but shorter than the job. If the
// job never stops, the test fails and synctest then panics.
//
// Under synctest, create the Locker inside the function that you pass to
// synctest.Test, because its timers belong to that test. Use a holder's context only
// inside that function too, because reading it elsewhere can crash the test binary.
// Do not use a server such as miniredis there, because a network connection stops
// virtual time. If a test uses a server or [lock.WithLinger], end it with
// [lock.Locker.Wait], so that no goroutine outlives the test.
//
// To find misuse without running your code, use the static checker [lockcheck].
// The [glossary] defines the terms that this package uses.
//
// # Simulating faults
//
// In this table, locks is a [Memory], and key is the result of [lock.Locker.Key].
//
//	To simulate     Call                                             Error
//	a held lock     locks.Take(key, time.Hour)                       ErrHeld
//	a lost lock     locks.Lose(key)                                  ErrLost
//	an outage       locks.Silence()                                  ErrUnknown
//	a grace period  locks.Fail(math.MaxInt, lock.ErrGracePeriod)     ErrGracePeriod
//	a stale fence   lock.Fence(math.MaxInt64).Get(ctx, rdb, "data")  ErrStale
//
// Call Lose while your code holds the lock, and the others before your code runs.
// Set [lock.WithMaxWait], or your code keeps waiting until the fault ends.
//
// [Memory.Heal] ends an outage or a grace period. Unlike a real grace period, Fail
// also refuses renewals, so under either fault a holder gets ErrLost when its lease ends.
// If your code reads the time that is left, pass Fail a *[lock.GracePeriodError].
// After an outage, [lock.Locker.Wait] can take a whole TTL, so use synctest.
//
// Test a stale fence on miniredis, without synctest, because [lock.Fence.Get] and
// [lock.Fence.Set] need a Redis client. The call in the table acts as a later holder
// that has read the Redis key "data". The Locker can still use a Memory, and needs
// [lock.WithClockFencing] or [lock.WithFencing].
//
// # Testing code that calls lock.Do
//
// Set the default Locker in each test, and restore the previous one at its end.
// Otherwise a later test uses a Locker whose virtual time has ended, which crashes
// the test binary. All tests share the default, so none that uses it may call t.Parallel.
//
//	func TestJobGivesUpWhenLockIsHeld(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) {
//			locks := locktest.New(t)
//			locker := lock.NewWithStore(locks, lock.WithMaxWait(5*time.Second))
//			defer lock.SetDefault(lock.Default())
//			lock.SetDefault(locker)
//			locks.Take(locker.Key("job"), time.Hour)
//			if err := lock.Do(t.Context(), "job", job); !errors.Is(err, lock.ErrHeld) {
//				t.Errorf("got %v, want ErrHeld", err)
//			}
//		})
//	}
//
// # Testing on miniredis
//
// This package has no semaphore or read-write lock, so test those on miniredis,
// where plain locks work too. To simulate a crashed holder of any kind of lock,
// make a claim and never release it, as the example does. An abandoned Acquire
// would not do, because the library keeps renewing its lock.
//
// miniredis differs from Redis in four ways that affect locks:
//
//   - With WithGracePeriod, acquiring fails with [errors.ErrUnsupported]. Add
//     WithGracePeriod(0) and WithMajority(0) after your production options.
//   - There are no replicas, so with WithReplicas, Do keeps waiting and the Try
//     calls return ErrNotReplicated. Add WithReplicas(0).
//   - FastForward expires keys, but does not move the server's clock, by which
//     semaphores and read-write locks expire one holder among several. Also call
//     SetTime with a time that is later by the same amount.
//   - SetTime stops the server's clock. If it stops inside a fairness window (see
//     [lock.WithPollers]), as at 23:59:59.999, queued waiters never get the free
//     lock. Pass SetTime a whole second, which lies in no window.
//
// # Testing a Store of your own
//
// To add a back end, implement driver.Store and pass it to [lock.NewWithStore].
// This package provides a conformance suite for Store implementations, in
// the manner of testing/slogtest. Describe the Store with a [Backend], and the
// suite checks that a Locker keeps its guarantees on that Store. [Run] uses
// real time with generous timeouts. [RunInBubbles] uses the virtual time of
// testing/synctest. Run go test -v to see which tests are skipped because the
// Store lacks an optional feature.
//
// [lockcheck]: https://pkg.go.dev/github.com/lock/lock/lockcheck
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package locktest
