package lockprom_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/lockprom"
)

func TestContextNotReadAfterCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New()
		l := newLocker(t, m).With(lock.WithMaxWait(time.Millisecond))
		contexttest.Call(t.Context(), t, func(ctx context.Context) {
			waitForOwnLock := func(context.Context) error { return l.Do(ctx, "n", hang) }
			require.ErrorIs(t, l.Do(ctx, "n", waitForOwnLock), lock.ErrHeld)
		})
		require.NoError(t, l.Wait(t.Context()))
		require.EqualValues(t, 1, scrape(t, m)["lock_hold_seconds/"])
		requireOldest(t, m, 0, 0)
	})
}
