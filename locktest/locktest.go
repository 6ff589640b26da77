// Package locktest is for tests. Code that uses locks needs no Redis in its tests:
//
//	func TestTheJobStopsWhenTheLockIsLost(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) { // time in here is not real: the test takes a millisecond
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
// It is also the conformance suite for those who write a Store: what a Locker promises, whatever its Store and server are. In the manner of
// testing/slogtest a Backend says how it is made, and Run does the rest. The suite runs in real time, where it waits for events and has generous
// bounds, and in bubbles of testing/synctest.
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

// Backend is one way of keeping leases. Names that it is called with are whole, with their prefix.
type Backend struct {
	// New makes a Locker on its own client, as another process would.
	New func(t *testing.T, opts ...lock.Option) *lock.Locker
	// Delete removes the lock of a name behind its holder's back.
	Delete func(t *testing.T, name string)
	// Overwrite gives the lock of a name to nobody known, for a minute.
	Overwrite func(t *testing.T, name string)
	// SetFence sets the counter of a name. Nil if the back end can't.
	SetFence func(t *testing.T, name string, n lock.Fence)
	// Waiting returns how many processes are in line for a name. Nil if they take no turns.
	Waiting func(t *testing.T, name string) int
	// FenceStep is how far apart the fences of grants are that follow one another. Zero: 1.
	FenceStep lock.Fence
	// Unlisted says that a hook writes other keys, so that List finds none.
	Unlisted bool
}

// Run runs the suite, its tests in parallel: they wait more than they work. open makes the back end, once for each test.
func Run(t *testing.T, open func(t *testing.T) Backend) {
	t.Helper()
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			test.run(t, &bench{Backend: open(t)})
		})
	}
}

// RunInBubbles is Run with a synctest bubble around each test.
func RunInBubbles(t *testing.T, open func(t *testing.T) Backend) {
	t.Helper()
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test.run(t, &bench{Backend: open(t)}) })
		})
	}
}

type test struct {
	name string
	run  func(t *testing.T, b *bench)
}

var tests = slices.Concat(lifeTests, lineTests, lossTests, fenceTests, operateTests, familyTests)

// bench is what a test works with.
type bench struct{ Backend }

const (
	// ttl is short, for tests that wait for several of them, but not so short that a busy machine loses a lease.
	ttl    = 1500 * time.Millisecond
	patrol = 30 * time.Second // bounds what should come soon
)

// locker makes a Locker and, at the test's end, sees that nothing of it is left.
func (b *bench) locker(t *testing.T, opts ...lock.Option) *lock.Locker {
	t.Helper()
	l := b.New(t, append([]lock.Option{lock.WithTTL(ttl)}, opts...)...)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patrol)
		defer cancel()
		require.NoError(t, l.Wait(ctx), "a lease or a clean-up is left")
	})
	return l
}

// step returns FenceStep, or 1.
func (b *bench) step() lock.Fence { return max(b.FenceStep, 1) }

// name returns one that no other test has.
func (b *bench) name() string { return rand.Text() }

// Caller is the key of a value, the test's name, in the contexts that the suite gives to the library.
type Caller struct{}

func within(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), Caller{}, t.Name()), patrol)
	t.Cleanup(cancel)
	return ctx
}

func acquire(t *testing.T, l *lock.Locker, name string) *lock.Lock {
	t.Helper()
	lk, err := l.Acquire(within(t), name)
	require.NoError(t, err)
	return lk
}

func release(t *testing.T, lk *lock.Lock) {
	t.Helper()
	require.NoError(t, lk.Release(within(t)))
}

func requireHeld(t *testing.T, l *lock.Locker, name string) {
	t.Helper()
	lk, err := l.TryAcquire(within(t), name)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.Nil(t, lk)
}

// requireFree takes the lock, which has to be free by now or soon.
func requireFree(t *testing.T, l *lock.Locker, name string) {
	t.Helper()
	release(t, acquire(t, l, name))
}

// requireEnd waits for the end of a context and returns its cause.
func requireEnd(t *testing.T, ctx context.Context) error {
	t.Helper()
	select {
	case <-ctx.Done():
	case <-time.After(patrol):
		t.Fatal("the context does not end")
	}
	return context.Cause(ctx)
}
