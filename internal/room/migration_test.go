package room_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/keys"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/virtual"
	"github.com/lock/lock/semaphore"
)

// migrate refuses scripts as a cluster does while their slot migrates.
func migrate(w *virtual.World, scripts ...string) (finish func()) {
	refuse := redistest.ReplyError("TRYAGAIN Multiple keys request during rehashing of slot")
	var rules []*redistest.Rule
	for _, script := range scripts {
		rules = append(rules, w.Proxy.On(virtual.Runs(script), refuse))
	}
	return func() {
		for _, rule := range rules {
			rule.Off()
		}
	}
}

// A grant expires during the migration, and its message arrives after the waiter
// has queued again.
func TestAcquireIgnoresGrantFromBeforeMigration(t *testing.T) {
	virtual.InVirtualTime(t, func(t *testing.T, w *virtual.World) {
		fenced := lock.WithFencing()
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second}, fenced)
		lk := virtual.Acquire(t, w.Direct(t, fenced), "n")
		waiter, next := virtual.Wait(t, l, "n"), virtual.Wait(t, w.Direct(t, fenced), "n")
		finish := migrate(w, "enter", "acquire")
		start := virtual.Shut()
		virtual.Release(t, lk)
		lk = next.Lock(t)
		finish()
		granted := time.Since(start)

		time.Sleep(5 * time.Second)
		require.True(t, lk.Valid())
		require.False(t, waiter.Served(), "two holders")
		require.Less(t, granted, given, "the unused grant was rolled back")
		virtual.Release(t, lk)
		virtual.Release(t, waiter.Lock(t))
		virtual.Settle(t, l)
	})
}

// A waiter takes a permit outside the queue, where its entry remains. A grant to
// that entry must not cut the permit's TTL to that of a grant.
func TestSemaphoreKeepsPermitTakenDuringMigration(t *testing.T) {
	virtual.InVirtualTime(t, func(t *testing.T, w *virtual.World) {
		ttl := lock.WithTTL(time.Minute)
		leaving, waiting := semaphore.New(w.Client, 2, ttl), semaphore.New(w.Client, 2, ttl)
		direct := semaphore.New(redistest.MiniClient(t, w.Mini), 2, ttl)
		a, b := virtual.Acquire(t, leaving, "n"), virtual.Acquire(t, direct, "n")
		waiter := virtual.Wait(t, waiting, "n")
		finish := migrate(w, "enter", "pass")
		virtual.Release(t, a)
		a = waiter.Lock(t)
		synctest.Wait()
		_, queue := keys.Turns("semaphore:", "n")
		entry := virtual.Must(w.Mini.List(queue))[0]
		require.NotContains(t, entry, virtual.Lease(a).Token, "an earlier version would grant it")
		finish()
		virtual.Release(t, b)

		requirePermitKept(t, direct, a)
		virtual.Settle(t, leaving)
		virtual.Settle(t, waiting)
	})
}

// requirePermitKept checks that held, one of two permits, outlasts a grant's TTL
// in Redis. Then it releases the permit.
func requirePermitKept(t *testing.T, other *lock.Locker, held *lock.Lock) {
	t.Helper()
	time.Sleep(2 * given)
	second := virtual.Acquire(t, other, "n")
	_, err := other.TryAcquire(t.Context(), "n")
	require.True(t, held.Valid())
	require.ErrorIs(t, err, lock.ErrHeld, "three holders of two permits")
	virtual.Release(t, held)
	virtual.Release(t, second)
	virtual.Settle(t, other)
}

func TestAcquireLeavesQueueWhenCheckIsRefused(t *testing.T) {
	virtual.InVirtualTime(t, func(t *testing.T, w *virtual.World) {
		lk := virtual.Acquire(t, w.Direct(t), "n")
		denied := redistest.ReplyError("ERR The user executing the script can't run this command")
		checks := w.Proxy.On(redistest.Arg("again"), denied)
		waiter := virtual.Wait(t, w.Locker(t), "n")
		time.Sleep(5 * time.Second)
		require.Equal(t, 1, checks.Hits(), "the refusal is remembered")
		require.Equal(t, []string{"lock:n"}, w.Mini.Keys(), "the entry is removed")
		virtual.Release(t, lk)
		virtual.Release(t, waiter.Lock(t))
	})
}
