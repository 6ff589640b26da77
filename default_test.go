package lock_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

func TestDefaultUnsetFailsClosed(t *testing.T) {
	err := lock.Do(t.Context(), "n", func(context.Context) error { panic("ran") })
	require.ErrorIs(t, err, lock.ErrNoDefault)
	err = lock.TryDo(t.Context(), "n", func(context.Context) error { panic("ran") })
	require.ErrorIs(t, err, lock.ErrNoDefault)
	require.NotErrorIs(t, err, lock.ErrHeld)
	require.ErrorIs(t, lock.Default().RaiseFence(t.Context(), "n", 1), lock.ErrNoDefault)
	require.Panics(t, func() { lock.SetDefault(nil) })
}

func TestSetDefaultServesPackageFunctions(t *testing.T) {
	before := lock.Default()
	defer lock.SetDefault(before)
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		l := w.Locker(t)
		lock.SetDefault(l)
		require.Same(t, l, lock.Default())
		require.NoError(t, lock.Do(t.Context(), "n", func(ctx context.Context) error {
			require.True(t, w.Mini.Exists("lock:n"))
			return lock.TryDo(ctx, "m", func(context.Context) error { return nil })
		}))
	})
}
