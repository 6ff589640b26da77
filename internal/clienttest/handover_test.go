package clienttest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

func TestTicketOfBrokenLock(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		ctx := t.Context()
		broken := func() string {
			lk, err := l.TryAcquire(ctx, "n")
			require.NoError(t, err)
			require.NoError(t, lk.Extend(ctx, time.Hour))
			ticket := testenv.Must(lk.Handover(ctx))
			require.NoError(t, l.Break(ctx, "n", "stuck"))
			return ticket
		}
		ticket := broken()
		require.NoError(t, l.ReleaseTicket(ctx, ticket))
		_, err := l.Resume(ctx, broken())
		require.ErrorIs(t, err, lock.ErrBroken)
		require.NoError(t, l.TryDo(ctx, "n", func(context.Context) error {
			require.ErrorIs(t, l.ReleaseTicket(ctx, ticket), lock.ErrLost)
			return nil
		}))
	})
}

func TestResumeWithStaleLocalLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l, other := t.Context(), w.Locker(t), w.Direct(t)
		stale := testenv.Acquire(t, l, "n")
		require.NoError(t, other.BreakNow(ctx, "n"))
		lk, err := l.Resume(ctx, testenv.Must(testenv.Acquire(t, other, "n").Handover(ctx)))
		require.NoError(t, err)
		require.ErrorIs(t, stale.Release(ctx), lock.ErrLost)
		testenv.Release(t, lk)
	})
}
