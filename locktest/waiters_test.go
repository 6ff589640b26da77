package locktest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

// onMemoryAndRedis runs f on a Memory and on miniredis, in virtual time. Each
// call of process returns a new Locker with the given owner.
func onMemoryAndRedis(t *testing.T, f func(t *testing.T, process func(owner string) *lock.Locker)) {
	for name, open := range map[string]func(t *testing.T) func() lock.Store{
		"Memory": func(t *testing.T) func() lock.Store {
			m := locktest.New(t)
			return func() lock.Store { return m }
		},
		"Redis": func(t *testing.T) func() lock.Store {
			m := redistest.Mini(t)
			return func() lock.Store { return lock.NewStore(redistest.MiniClient(t, m)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				newStore := open(t)
				f(t, func(owner string) *lock.Locker {
					l := lock.NewWithStore(newStore(), lock.WithOwner(owner))
					t.Cleanup(func() { testenv.Settle(t, l) })
					return l
				})
			})
		})
	}
}

func requireWaiters(t *testing.T, l *lock.Locker, want ...string) lock.Info {
	t.Helper()
	synctest.Wait()
	info := testenv.Must(l.Inspect(t.Context(), "n"))
	var owners []string
	for _, w := range info.Waiters {
		owners = append(owners, w.Owner)
	}
	require.Equal(t, want, owners)
	require.Equal(t, len(want), info.Waiting)
	return info
}

func TestInspectReportsWaiters(t *testing.T) {
	onMemoryAndRedis(t, func(t *testing.T, process func(string) *lock.Locker) {
		holder, a := process("holder"), process("a")
		lk := testenv.Acquire(t, holder, "n")
		_, err := process("does not wait").TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		requireWaiters(t, holder)

		since := time.Now()
		head, next := testenv.Wait(t, a, "n"), testenv.Wait(t, a, "n") // one entry per process
		b := testenv.Wait(t, process("b"), "n")
		time.Sleep(time.Minute)
		require.WithinDuration(t, since, requireWaiters(t, holder, "a", "b").Waiters[0].Since, time.Second)

		head.Cancel()
		requireWaiters(t, holder, "a", "b") // the next goroutine keeps the entry
		next.Cancel()
		requireWaiters(t, holder, "b")

		testenv.Release(t, lk)
		lk = b.Lock(t)
		requireWaiters(t, holder)
		testenv.Release(t, lk)
	})
}

func TestInspectListsFirstHundredWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		m.Take("n", time.Hour)
		for i := range 101 {
			testenv.Wait(t, lock.NewWithStore(m, lock.WithOwner(fmt.Sprint(i))), "n")
		}
		info := testenv.Must(lock.NewWithStore(m).Inspect(t.Context(), "n"))
		require.Equal(t, 101, info.Waiting)
		require.Len(t, info.Waiters, 100)
		require.Equal(t, "99", info.Waiters[99].Owner)
	})
}

// A test that cancels a waiter need not heal the store or wait for a rollback.
func TestCancelledWaiterLeavesDespiteFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		m.Take("n", time.Hour)
		l := lock.NewWithStore(m)
		waiter := testenv.Wait(t, l, "n")
		m.Silence()
		m.Fail(1, errors.New("failure"))
		waiter.Cancel()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.NoError(t, l.Wait(ctx))
		m.Heal()
		requireWaiters(t, l)
	})
}
