package coordinator_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// enqueueAgain repeats the command that queued the waiter behind the proxy, as
// a retrying hook or proxy might.
func enqueueAgain(t *testing.T, w *testenv.World) {
	t.Helper()
	sent := w.Proxy.Commands()
	i := slices.IndexFunc(sent, func(c redistest.Command) bool { return testenv.Runs("enter")(c.Args) })
	var args []any
	for _, arg := range sent[i].Args {
		args = append(args, arg)
	}
	require.NoError(t, redistest.MiniClient(t, w.Mini).Do(t.Context(), args...).Err())
}

// A grant expires unnoticed, a duplicate queues the token again, and then the
// message of the expired grant arrives.
func TestAcquireIgnoresExpiredGrantAfterDuplicate(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second}, lock.WithTTL(given))
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter, next := testenv.Wait(t, l, "n"), testenv.Wait(t, w.Direct(t), "n")
		checks := w.Proxy.On(testenv.Runs("enter"), redistest.HoldRequest())
		testenv.Release(t, lk)
		lk = next.Lock(t)
		enqueueAgain(t, w)
		checks.Off()

		time.Sleep(5 * time.Second)
		require.True(t, lk.Valid())
		require.False(t, waiter.Served(), "two holders")
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		testenv.Settle(t, l)
	})
}

func TestSemaphoreGrantsDuplicateEntryOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ttl := lock.WithTTL(time.Minute)
		waiting := semaphore.New(w.Client, 2, ttl)
		direct := semaphore.New(redistest.MiniClient(t, w.Mini), 2, ttl)
		a, b := testenv.Acquire(t, direct, "n"), testenv.Acquire(t, direct, "n")
		waiter := testenv.Wait(t, waiting, "n")
		enqueueAgain(t, w)
		time.Sleep(oldAge) // so that a second grant would be short
		testenv.Release(t, a)
		a = waiter.Lock(t)
		time.Sleep(given / 2) // still subscribed
		testenv.Release(t, b)

		requirePermitKept(t, direct, a)
		testenv.Settle(t, waiting)
	})
}
