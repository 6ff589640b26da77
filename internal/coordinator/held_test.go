package coordinator_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// timeout returns a context that ends after d.
func timeout(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestRefusalsUnderContentionMatchErrHeld(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	for _, latency := range []time.Duration{time.Millisecond, 20 * time.Millisecond} {
		t.Run(latency.String(), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				w.Proxy.Latency(latency)
				var all sync.WaitGroup
				var held, other atomic.Int64
				for range 4 {
					l := newLocker(w.Proxy.Client(t))
					for range 8 {
						all.Go(func() {
							for w.Elapsed() < 3*time.Second {
								time.Sleep(rand.N(50 * time.Millisecond))
								err := l.Do(timeout(t, 200*time.Millisecond), "n", workFor(20*time.Millisecond))
								if errors.Is(err, lock.ErrHeld) {
									held.Add(1)
								} else if e, ok := errors.AsType[*lock.Error](err); ok && e.Op == "acquire" {
									other.Add(1)
								}
							}
						})
					}
				}
				all.Wait()
				require.Positive(t, held.Load())
				require.Zero(t, other.Load(), "beside %d that match", held.Load())
			})
		})
	}
}

// The holder releases after 3 s, and the next command gets no reply. A call
// waits for that up to 20 ms after its context has ended.
func TestErrHeldStandsBetweenHoldersUntilReplyIsOverdue(t *testing.T) {
	for name, c := range map[string]struct {
		local bool
		next  redistest.Match
	}{
		"release":      {true, testenv.Runs("pass")},
		"first try":    {true, testenv.SetNX},
		"confirmation": {false, testenv.Runs("enter")},
	} {
		for after, want := range map[time.Duration]bool{229 * time.Millisecond: true, 251 * time.Millisecond: false} {
			t.Run(name+"/"+after.String(), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					l := w.Wrapped(t).With(lock.WithMaxHandoffs(0))
					holder := l
					if !c.local {
						holder = w.Direct(t)
					}
					lk := testenv.Acquire(t, holder, "n")
					time.AfterFunc(3*time.Second, func() {
						w.Proxy.On(c.next, redistest.SwallowReply()).Times(1)
						_ = lk.Release(context.Background())
					})
					_, err := l.Acquire(testenv.CancelAfter(t, 3*time.Second+after, nil), "n")
					require.ErrorIs(t, err, context.Canceled)
					require.Equal(t, want, errors.Is(err, lock.ErrHeld), "%v", err)
				})
			})
		}
	}
}

func TestErrHeldDoesNotHideFailureAfterRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxHandoffs(0))
		lk := testenv.Acquire(t, l, "n")
		waiters := testenv.Waiters(t, l.With(lock.WithMaxWait(100*time.Millisecond)), "n", 2)
		w.Proxy.On(redistest.Not(testenv.Runs("pass")), redistest.ReplyError(testenv.OutOfMemory))
		testenv.Release(t, lk)
		for _, waiter := range waiters {
			<-waiter.Result
			require.ErrorContains(t, waiter.Err, "OOM")
			require.NotErrorIs(t, waiter.Err, lock.ErrHeld)
		}
	})
}

func TestErrHeldNotReportedForHolderThatLeftBeforeCall(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxHandoffs(0))
		lk := testenv.Acquire(t, l, "n")
		head := testenv.Wait(t, l, "n")
		try := w.Proxy.On(testenv.SetNX, redistest.HoldRequest())
		testenv.Release(t, lk)
		time.Sleep(time.Millisecond)
		_, err := l.Acquire(timeout(t, 100*time.Millisecond), "n")
		try.Off()
		testenv.Release(t, head.Lock(t))
		require.NotErrorIs(t, err, lock.ErrHeld)
	})
}

func TestInterruptedCheckKeepsHolderInError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t, lock.WithOwner("the owner")), "n"))
		waiter := testenv.Wait(t, w.Wrapped(t), "n")
		w.Proxy.On(testenv.Runs("enter"), redistest.SwallowReply()).Times(1).Wait(t, 1)
		waiter.Cancel()
		<-waiter.Result
		require.ErrorIs(t, waiter.Err, lock.ErrHeld)
		require.ErrorContains(t, waiter.Err, "the owner")
	})
}

// Calls with a deadline of 300 ms overlap, but often nobody else waits when one sends a command.
func TestErrHeldEndsWhenRedisFreezesUnderShortCalls(t *testing.T) {
	for _, gap := range []time.Duration{160 * ms, 200 * ms, 280 * ms} {
		t.Run(gap.String(), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
				l := w.Locker(t)
				const freezes = 2 * time.Second
				time.AfterFunc(freezes, w.Proxy.Silence)
				var all sync.WaitGroup
				for ; w.Elapsed() < freezes+10*time.Second; time.Sleep(gap) {
					all.Go(func() {
						_, err := l.Acquire(timeout(t, 300*ms), "n")
						if w.Elapsed() < freezes {
							assert.ErrorIs(t, err, lock.ErrHeld)
						} else if w.Elapsed() > freezes+3*time.Second {
							assert.NotErrorIs(t, err, lock.ErrHeld, "at %v", w.Elapsed())
						}
					})
				}
				all.Wait()
				w.Proxy.Heal()
			})
		})
	}
}
