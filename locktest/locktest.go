// Package locktest provides an in-memory Store, so that code that uses locks
// can be tested without Redis:
//
//	func TestJobStopsWhenLockIsLost(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) { // virtual time: no real waiting
//			locks := locktest.New(t)
//			locker := lock.NewWithStore(locks)
//			time.AfterFunc(time.Minute, func() { locks.Lose("job") })
//			start := time.Now()
//			err := locker.Do(t.Context(), "job", job)
//			if took := time.Since(start); !errors.Is(err, lock.ErrLost) || took > 65*time.Second {
//				t.Errorf("%v after %v", err, took)
//			}
//		})
//	}
//
// Do returns ErrLost even if the job ignores its context, so only the time limit
// shows that the job stopped. The holder notices the loss at its next renewal, and
// renewals are about 3 s apart.
//
// Run go mod tidy after you import this package. Pass the Locker to your code, or
// call [lock.SetDefault] if your code uses [lock.Do]. You can keep your production
// options. See [Memory] for the faults that a test can simulate. The [glossary]
// defines the terms that this package uses.
//
// Under synctest, create the Locker inside the function that you pass to
// synctest.Test, because its timers belong to that test. Real network connections
// do not work there. If a test uses a server or [lock.WithLinger], end it with
// [lock.Locker.Wait], so that no goroutine outlives the test.
//
// To find misuse without running your code, use the static checker [lockcheck].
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

import (
	"context"
	"crypto/rand"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// A Backend describes the Store under test to the conformance suite. Its
// functions receive the name of a lock, not the lock's key.
type Backend struct {
	// New returns a Locker with the given options. Each Locker stands for a
	// separate process, so it should have its own client. All Lockers of one
	// Backend must share their locks.
	New func(t *testing.T, opts ...lock.Option) *lock.Locker

	// Delete removes the named lock without notifying its holder.
	Delete func(t *testing.T, name string)

	// Overwrite gives the named lock to a holder that is not one of the test's
	// Lockers, for one minute. It replaces any current holder.
	Overwrite func(t *testing.T, name string)

	// SetFence sets the fence counter of the named lock to n. Leave SetFence
	// nil if the Store's counters cannot be set.
	SetFence func(t *testing.T, name string, n lock.Fence)

	// Waiting returns the number of entries in the wait queue of the named
	// lock. Leave Waiting nil if the Store has no wait queue.
	Waiting func(t *testing.T, name string) int

	// FenceStep is the difference between consecutive fences. Zero means 1.
	FenceStep lock.Fence

	// Unlisted skips the test of lock.Locker.List. Set it if a client hook
	// rewrites keys, because List then finds no locks.
	Unlisted bool
}

// Run runs the conformance suite. Each test calls open once to get its Backend.
// The tests run in parallel, because they spend most of their time waiting.
func Run(t *testing.T, open func(t *testing.T) Backend) {
	t.Helper()
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			test.run(t, &harness{Backend: open(t)})
		})
	}
}

// RunInBubbles is like [Run], but runs the tests one after another, each in its
// own testing/synctest bubble, where time is virtual. It calls open inside the
// bubble.
func RunInBubbles(t *testing.T, open func(t *testing.T) Backend) {
	t.Helper()
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var skipped bool
			synctest.Test(t, func(t *testing.T) {
				defer func() { skipped = t.Skipped() }()
				test.run(t, &harness{Backend: open(t)})
			})
			if skipped { // synctest.Test would report it as a pass
				t.SkipNow()
			}
		})
	}
}

type test struct {
	name string
	run  func(t *testing.T, b *harness)
}

var tests = slices.Concat(lifecycleTests, queueTests, lossTests, fenceTests, adminTests, featureTests, claimTests)

// harness adds test helpers to a Backend.
type harness struct{ Backend }

const (
	// ttl is short enough for tests to wait several times as long, and long
	// enough that a busy machine does not lose a lease.
	ttl     = 1500 * time.Millisecond
	timeout = 30 * time.Second // for events that should happen promptly
)

// locker returns a Locker and checks that it is idle when the test ends.
func (b *harness) locker(t *testing.T, opts ...lock.Option) *lock.Locker {
	t.Helper()
	l := b.New(t, append([]lock.Option{lock.WithTTL(ttl)}, opts...)...)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		require.NoError(t, l.Wait(ctx), "a lease or cleanup is still pending")
	})
	return l
}

// step returns FenceStep, or 1.
func (b *harness) step() lock.Fence { return max(b.FenceStep, 1) }

// name returns a unique lock name.
func (b *harness) name() string { return rand.Text() }

// Caller is the context key under which the suite stores the test's name in the
// contexts that it passes to a Locker. A client hook can use it to tell a
// test's own commands from background commands, such as renewals.
type Caller struct{}

func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), Caller{}, t.Name()), timeout)
	t.Cleanup(cancel)
	return ctx
}

func acquire(t *testing.T, l *lock.Locker, name string) *lock.Lock {
	t.Helper()
	lk, err := l.Acquire(testContext(t), name)
	require.NoError(t, err)
	return lk
}

func release(t *testing.T, lk *lock.Lock) {
	t.Helper()
	require.NoError(t, lk.Release(testContext(t)))
}

func requireHeld(t *testing.T, l *lock.Locker, name string) {
	t.Helper()
	lk, err := l.TryAcquire(testContext(t), name)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.Nil(t, lk)
}

// requireFree waits for the lock, acquires it and releases it.
func requireFree(t *testing.T, l *lock.Locker, name string) {
	t.Helper()
	release(t, acquire(t, l, name))
}

// requireEnd waits for the end of a context and returns its cause.
func requireEnd(t *testing.T, ctx context.Context) error {
	t.Helper()
	select {
	case <-ctx.Done():
	case <-time.After(timeout):
		t.Fatal("the context was not cancelled")
	}
	return context.Cause(ctx)
}
