package room_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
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
		finish()
		virtual.Release(t, b)

		time.Sleep(2 * given)
		b = virtual.Acquire(t, direct, "n")
		_, err := direct.TryAcquire(t.Context(), "n")
		require.True(t, a.Valid())
		require.ErrorIs(t, err, lock.ErrHeld, "three holders of two permits")
		virtual.Release(t, a)
		virtual.Release(t, b)
		for _, l := range []*lock.Locker{leaving, waiting, direct} {
			virtual.Settle(t, l)
		}
	})
}
