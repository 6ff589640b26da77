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
// It also provides a conformance suite for Store implementations, in the manner
// of testing/slogtest. Describe the Store with a [Backend], and the suite
// checks a Locker's guarantees on it. [Run] uses real time with generous
// timeouts, and [RunInBubbles] the virtual time of testing/synctest.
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

// Backend describes the Store under test. Its functions receive full names,
// including any prefix.
type Backend struct {
	// New returns a Locker with its own client, to simulate a process.
	New func(t *testing.T, opts ...lock.Option) *lock.Locker
	// Delete removes the named lock without notifying its holder.
	Delete func(t *testing.T, name string)
	// Overwrite assigns the named lock to an unknown holder for a minute.
	Overwrite func(t *testing.T, name string)
	// SetFence sets the name's fence counter. It is nil if unsupported.
	SetFence func(t *testing.T, name string, n lock.Fence)
	// Waiting returns the number of processes queued for the name. It is nil if
	// the Store has no wait queue.
	Waiting func(t *testing.T, name string) int
	// FenceStep is the difference between consecutive fences. Zero means 1.
	FenceStep lock.Fence
	// Unlisted skips the test of List, for a client hook that rewrites keys.
	Unlisted bool
}

// Run runs the conformance suite and calls open once per test. The tests run in
// parallel, because they mostly wait.
func Run(t *testing.T, open func(t *testing.T) Backend) {
	t.Helper()
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			test.run(t, &harness{Backend: open(t)})
		})
	}
}

// RunInBubbles is Run with a synctest bubble around each test.
func RunInBubbles(t *testing.T, open func(t *testing.T) Backend) {
	t.Helper()
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test.run(t, &harness{Backend: open(t)}) })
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
// contexts that it passes to the library.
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
