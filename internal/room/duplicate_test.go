package room_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/virtual"
	"github.com/lock/lock/semaphore"
)

// enqueueAgain repeats the command that queued the waiter behind the proxy, as a
// retrying hook or proxy might.
func enqueueAgain(t *testing.T, w *virtual.World) {
	t.Helper()
	sent := w.Proxy.Commands()
	i := slices.IndexFunc(sent, func(c redistest.Command) bool { return virtual.Runs("enter")(c.Args) })
	var args []any
	for _, arg := range sent[i].Args {
		args = append(args, arg)
	}
	require.NoError(t, redistest.MiniClient(t, w.Mini).Do(t.Context(), args...).Err())
}

// A grant expires unnoticed, a duplicate queues the token again, and then the
// message of the expired grant arrives.
func TestAcquireIgnoresExpiredGrantAfterDuplicate(t *testing.T) {
	virtual.InVirtualTime(t, func(t *testing.T, w *virtual.World) {
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second})
		lk := virtual.Acquire(t, w.Direct(t), "n")
		waiter, next := virtual.Wait(t, l, "n"), virtual.Wait(t, w.Direct(t), "n")
		checks := w.Proxy.On(virtual.Runs("enter"), redistest.HoldRequest())
		virtual.Release(t, lk)
		lk = next.Lock(t)
		enqueueAgain(t, w)
		checks.Off()

		time.Sleep(5 * time.Second)
		require.True(t, lk.Valid())
		require.False(t, waiter.Served(), "two holders")
		virtual.Release(t, lk)
		virtual.Release(t, waiter.Lock(t))
		virtual.Settle(t, l)
	})
}

func TestSemaphoreGrantsDuplicateEntryOnce(t *testing.T) {
	virtual.InVirtualTime(t, func(t *testing.T, w *virtual.World) {
		ttl := lock.WithTTL(time.Minute)
		waiting := semaphore.New(w.Client, 2, ttl)
		direct := semaphore.New(redistest.MiniClient(t, w.Mini), 2, ttl)
		a, b := virtual.Acquire(t, direct, "n"), virtual.Acquire(t, direct, "n")
		waiter := virtual.Wait(t, waiting, "n")
		enqueueAgain(t, w)
		virtual.Release(t, a)
		a = waiter.Lock(t)
		time.Sleep(given / 2) // renewed to the full TTL, and still subscribed
		virtual.Release(t, b)

		requirePermitKept(t, direct, a)
		virtual.Settle(t, waiting)
	})
}
