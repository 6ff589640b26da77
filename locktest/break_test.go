package locktest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/locktest"
)

func TestCleanupAfterLossReportsNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		var events []lock.Event
		l := lock.NewWithStore(m, lock.WithObserver(func(e lock.Event) { events = append(events, e) }))
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		require.NoError(t, l.Break(t.Context(), "n", "hangs"))
		<-lk.Context().Done()
		_ = lk.Release(t.Context())
		require.NoError(t, l.Wait(t.Context()))
		for _, e := range events {
			if e.Kind == lock.CleanedUp {
				require.NoError(t, e.Err, "the delete was confirmed")
			}
		}
	})
}

func TestDoReleasesBrokenLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l := lock.NewWithStore(m)
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		require.NoError(t, l.Break(t.Context(), "n", "x"))
		<-lk.Context().Done()
		require.ErrorIs(t, lk.Do(func(context.Context) error { return nil }), lock.ErrBroken)
		time.Sleep(time.Second)
		held := m.Held()
		time.Sleep(time.Minute)
		require.Empty(t, held)
	})
}
