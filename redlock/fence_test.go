package redlock_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

func TestRaiseFenceOnQuorum(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t, lock.WithFencing())
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		w.proxies[0].RefuseAll()
		require.NoError(t, l.RaiseFence(t.Context(), "n", 1000))
		w.proxies[0].Heal()
		settle(t, l)
		for i := range w.proxies { // whichever quorum is next
			w.proxies[i].RefuseAll()
			lk := testenv.Acquire(t, l, "n")
			require.Greater(t, lk.Fence(), lock.Fence(1000))
			testenv.Release(t, lk)
			w.proxies[i].Heal()
			settle(t, l)
		}
		w.proxies[0].RefuseAll()
		w.proxies[1].RefuseAll()
		err := l.RaiseFence(t.Context(), "n", 2000)
		require.ErrorIs(t, err, lock.ErrUnknown, "one node's counter is raised")
	})
}
