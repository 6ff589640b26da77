package locktest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// lossTests cover leases that end while in use.
var lossTests = []test{
	{"a deleted lock is reported as lost", func(t *testing.T, b *harness) {
		l, n := b.locker(t), b.name()
		lk := acquire(t, l, n)
		b.Delete(t, n)
		cause := requireEnd(t, lk.Context())
		require.ErrorIs(t, cause, lock.ErrLost)
		require.False(t, lk.Valid())
		require.ErrorIs(t, lk.Extend(testContext(t), time.Minute), lock.ErrLost)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost, "the outcome is final")
		requireFree(t, l, n)
	}},
	{"Release leaves another holder's key alone", func(t *testing.T, b *harness) {
		l, n := b.locker(t), b.name()
		lk := acquire(t, l, n)
		b.Overwrite(t, n)
		require.ErrorIs(t, requireEnd(t, lk.Context()), lock.ErrLost)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
		requireHeld(t, l, n)
		b.Delete(t, n)
		requireFree(t, l, n)
	}},
	{"Extend after a deletion is a loss, and creates nothing", func(t *testing.T, b *harness) {
		l, n := b.locker(t, lock.WithTTL(time.Minute)), b.name()
		lk := acquire(t, l, n)
		b.Delete(t, n)
		require.ErrorIs(t, lk.Extend(testContext(t), time.Minute), lock.ErrLost)
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		next, err := b.locker(t).TryAcquire(testContext(t), n)
		require.NoError(t, err)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
		require.True(t, next.Valid())
		release(t, next)
	}},
	{"a release that finds nothing is a loss", func(t *testing.T, b *harness) {
		l, n := b.locker(t, lock.WithTTL(time.Minute)), b.name()
		lk := acquire(t, l, n)
		b.Delete(t, n)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
	}},
	{"Do joins a loss to what fn returns", func(t *testing.T, b *harness) {
		l, n, own := b.locker(t), b.name(), errors.New("own")
		err := l.Do(testContext(t), n, func(ctx context.Context) error {
			b.Delete(t, n)
			require.ErrorIs(t, requireEnd(t, ctx), lock.ErrLost)
			return own
		})
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorIs(t, err, own)
	}},
	{"the key outlasts the time to stop", func(t *testing.T, b *harness) {
		l, n := b.locker(t, lock.WithMaxHold(ttl), lock.WithTimeToStop(ttl/4)), b.name()
		lk := acquire(t, l, n)
		next := acquire(t, b.locker(t), n)
		require.GreaterOrEqual(t, time.Since(lk.Deadline()), ttl/4)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
		release(t, next)
	}},
	{"after a loss the next lock is renewed as usual", func(t *testing.T, b *harness) {
		l, n := b.locker(t), b.name()
		lk := acquire(t, l, n)
		b.Delete(t, n)
		requireEnd(t, lk.Context())
		next := acquire(t, l, n)
		ctx, cancel := context.WithTimeout(t.Context(), 3*ttl)
		defer cancel()
		_, err := b.locker(t).Acquire(ctx, n)
		require.ErrorIs(t, err, ctx.Err())
		require.True(t, next.Valid())
		release(t, next)
	}},
}
