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
