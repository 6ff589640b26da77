package coordinator_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// A lockKind makes a Locker on three servers, of which only Redlock uses more than one.
type lockKind func(nodes []redis.UniversalClient, opts ...lock.Option) *lock.Locker

var kindsWithWindows = map[string]lockKind{
	"lock": func(nodes []redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		return lock.New(nodes[0], opts...)
	},
	"semaphore": func(nodes []redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		return semaphore.New(nodes[0], 1, opts...)
	},
	"Redlock": redlock.New,
}

// processes starts the servers, and returns a source of Lockers with clients of their own.
func (kind lockKind) processes(t *testing.T, opts ...lock.Option) (process func() *lock.Locker) {
	servers := []*miniredis.Miniredis{redistest.Mini(t), redistest.Mini(t), redistest.Mini(t)}
	return func() *lock.Locker {
		var nodes []redis.UniversalClient
		for i, server := range servers {
			nodes = append(nodes, redistest.MiniClient(t, server, func(o *redis.Options) {
				o.Addr = fmt.Sprintf("127.0.0.1:%d", i+1)
			}))
		}
		l := kind(nodes, opts...)
		t.Cleanup(func() { testenv.Settle(t, l) })
		return l
	}
}

// waysToLeave queue for the name "n", and give up their entry after d.
var waysToLeave = map[string]func(t *testing.T, l *lock.Locker, d time.Duration){
	"WithMaxWait": func(t *testing.T, l *lock.Locker, d time.Duration) {
		assert.ErrorIs(t, l.With(lock.WithMaxWait(d)).Do(t.Context(), "n", mustNotRun(t)), lock.ErrHeld)
	},
	"cancellation": func(t *testing.T, l *lock.Locker, d time.Duration) {
		assert.ErrorIs(t, l.Do(testenv.CancelAfter(t, d, nil), "n", mustNotRun(t)), context.Canceled)
	},
	"move to the back before a deadline": func(t *testing.T, l *lock.Locker, d time.Duration) {
		ctx, cancel := context.WithTimeout(t.Context(), d*10/9)
		defer cancel()
		assert.ErrorIs(t, l.Do(ctx, "n", mustNotRun(t)), context.DeadlineExceeded)
	},
	"Claim": func(t *testing.T, l *lock.Locker, d time.Duration) {
		_, err := l.Claim(testenv.CancelAfter(t, d, nil), "n", "", time.Minute)
		assert.ErrorIs(t, err, context.Canceled)
	},
	"DoAll": func(t *testing.T, l *lock.Locker, d time.Duration) {
		err := l.DoAll(testenv.CancelAfter(t, d, nil), []string{"n", "o"}, mustNotRun(t))
		assert.ErrorIs(t, err, context.Canceled)
	},
	"local successor that cannot use the entry": func(t *testing.T, l *lock.Locker, d time.Duration) {
		time.AfterFunc(d/2, func() {
			_ = l.With(lock.WithTTL(time.Minute)).Do(t.Context(), "n", func(context.Context) error { return nil })
		})
		assert.ErrorIs(t, l.Do(testenv.CancelAfter(t, d, nil), "n", mustNotRun(t)), context.Canceled)
	},
}

func mustNotRun(t *testing.T) func(context.Context) error {
	return func(context.Context) error {
		t.Error("a waiter ran in the window")
		return nil
	}
}

// The waiters arrive so shortly before the window that no periodic check falls in it.
func TestFirstWaiterThatLeavesInFairnessWindowWakesNext(t *testing.T) {
	const ms = time.Millisecond
	windows := []struct {
		opts           []lock.Option
		period, length time.Duration
	}{
		{nil, 2 * time.Second, 40 * ms},
		{[]lock.Option{lock.WithPollers()}, 5 * time.Second, 300 * ms},
	}
	for kindName, kind := range kindsWithWindows {
		for way, leave := range waysToLeave {
			for _, window := range windows {
				t.Run(fmt.Sprintf("%s/%s/%v", kindName, way, window.length), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						process := kind.processes(t, window.opts...)
						held, end := testenv.Acquire(t, process(), "n"), time.Now().Add(window.period)
						time.Sleep(window.period - window.length - 50*ms)
						for _, d := range []time.Duration{60 * ms, 70 * ms} { // the second must pass it on too
							go leave(t, process(), d)
							synctest.Wait()
						}
						next := testenv.Wait(t, process(), "n")
						time.Sleep(51 * ms)
						require.NoError(t, held.Release(t.Context()))
						defer testenv.Release(t, next.Lock(t))
						require.WithinRange(t, time.Now(), end, end.Add(2*ms))
					})
				})
			}
		}
	}
}

// The wait for pollers is as long as the departing waiter knows it to be.
func TestWaiterThatLeavesKeepsWindowOpenForPollers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		process := kindsWithWindows["lock"].processes(t)
		held, end := testenv.Acquire(t, process().With(lock.WithPollers()), "n"), time.Now().Add(5*time.Second)
		time.Sleep(4710 * time.Millisecond)
		first := testenv.Wait(t, process().With(lock.WithPollers()), "n")
		next := testenv.Wait(t, process(), "n")
		require.NoError(t, held.Release(t.Context()))
		first.Cancel()
		defer testenv.Release(t, next.Lock(t))
		require.WithinRange(t, time.Now(), end, end.Add(2*time.Millisecond))
	})
}

// A read-write lock has no windows, but it is also free after a key has vanished.
func TestFirstWaiterThatLeavesFreeReadWriteLockAdmitsNext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		writer := func() *lock.Locker {
			_, l := rwlock.New(redistest.MiniClient(t, w.Mini))
			t.Cleanup(func() { testenv.Settle(t, l) })
			return l
		}
		holder := writer()
		testenv.Must(holder.Claim(t.Context(), "n", "", time.Minute))
		first, next := testenv.Wait(t, writer(), "n"), testenv.Wait(t, writer(), "n")
		w.Mini.Del(holder.Key("n"))
		first.Cancel()
		defer testenv.Release(t, next.Lock(t))
		require.Zero(t, w.Elapsed())
	})
}

// On an overloaded name, waiters leave all the time, and a check for each would slow Redis.
func TestWaiterThatLeavesWakesNobodyUnlessItHadTheWakeUp(t *testing.T) {
	for _, free := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			testenv.Must(w.Direct(t).Claim(t.Context(), "n", "", time.Minute))
			var leaves, stays *testenv.Waiter
			if free {
				stays, leaves = testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
				w.Mini.Del("lock:n")
			} else {
				leaves, stays = testenv.Wait(t, w.Direct(t), "n"), testenv.Wait(t, w.Locker(t), "n")
			}
			before := w.Commands()
			leaves.Cancel()
			time.Sleep(100 * time.Millisecond)
			require.Equal(t, before, w.Commands(), "free: %v", free)
			stays.Cancel()
		})
	}
}
