package locktest_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/locktest"
)

func TestAcquireAllRollbackIgnoresMinHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l, other := lock.NewWithStore(m), lock.NewWithStore(m)
		a, err := other.Acquire(t.Context(), "a")
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err = l.With(lock.WithMinHold(time.Hour)).AcquireAll(ctx, []string{"a", "b"})
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NoError(t, a.Release(t.Context()))
		b, err := other.TryAcquire(t.Context(), "b")
		require.NoError(t, err, "b was only rolled back")
		_ = b.Release(t.Context())
	})
}

func TestAcquireAllDoesNotWaitForOwnMinHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l, other := lock.NewWithStore(m), lock.NewWithStore(m)
		a, err := other.Acquire(t.Context(), "a")
		require.NoError(t, err)
		time.AfterFunc(100*time.Millisecond, func() { _ = a.Release(context.Background()) })
		start := time.Now()
		all, err := l.With(lock.WithMinHold(time.Hour)).AcquireAll(t.Context(), []string{"a", "b"})
		require.NoError(t, err)
		_ = all.Release(t.Context())
		require.Less(t, time.Since(start), time.Minute)
	})
}

// A renewal finds the loss before the wait for b stalls.
func TestAcquireAllReacquiresLockLostWhileWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l, other := lock.NewWithStore(m, lock.WithTTL(100*time.Millisecond)), lock.NewWithStore(m)
		b, err := other.Acquire(t.Context(), "b")
		require.NoError(t, err)
		time.AfterFunc(10*time.Millisecond, func() { m.Lose("a") })
		time.AfterFunc(80*time.Millisecond, func() { _ = b.Release(context.Background()) })
		all, err := l.AcquireAll(t.Context(), []string{"a", "b"})
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, m.Held())
		require.NoError(t, all.Release(t.Context()))
	})
}

// The store goes silent before the wait for b stalls, so the release of a has
// no reply when that wait ends.
func TestAcquireAllReturnsOnTimeWhenRollbackHangs(t *testing.T) {
	for end, opts := range map[string][]lock.Option{
		"the context": nil, "WithMaxWait": {lock.WithMaxWait(time.Second)},
	} {
		t.Run(end, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := locktest.New(t)
				l := lock.NewWithStore(m, opts...)
				m.Take("b", time.Minute)
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(50*time.Millisecond, m.Silence)
				if opts == nil {
					time.AfterFunc(time.Second, cancel)
				}
				start := time.Now()
				_, err := l.AcquireAll(ctx, []string{"a", "b"})
				require.Error(t, err)
				require.Less(t, time.Since(start), 1100*time.Millisecond)
				m.Heal()
				require.NoError(t, l.Wait(t.Context()))
				require.Empty(t, m.Held())
				cancel()
			})
		})
	}
}

// The function's error reports the loss of an inner lock, which must not hide
// that of an outer one.
func TestDoAllReportsOwnAndNestedLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l := lock.NewWithStore(m)
		err := l.DoAll(t.Context(), []string{"a", "b"}, func(ctx context.Context) error {
			defer m.Lose("a")
			return l.Do(ctx, "c", func(context.Context) error {
				m.Lose("c")
				return nil
			})
		})
		require.ErrorContains(t, err, `do "a": lock lost`)
		require.ErrorContains(t, err, `do "c": lock lost`)

		time.AfterFunc(time.Second, func() { m.Lose("a") })
		err = l.DoAll(t.Context(), []string{"a", "b"}, func(ctx context.Context) error {
			<-ctx.Done()
			return context.Cause(ctx)
		})
		require.ErrorContains(t, err, `hold "a"`)
		require.NotContains(t, err.Error(), "the function", "fn has already reported the loss")
	})
}

func TestDoAllFencesEachName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t), lock.WithFencing())
		for range 5 {
			require.NoError(t, l.Do(t.Context(), "b", func(context.Context) error { return nil }))
		}
		require.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, func(ctx context.Context) error {
			for name, fence := range map[string]lock.Fence{"a": 1, "b": 6} {
				lk, ok := lock.FromContextByName(ctx, name)
				require.True(t, ok)
				require.Equal(t, name, lk.Name())
				require.Equal(t, fence, lk.Fence())
			}
			_, ok := lock.FromContextByName(ctx, "c")
			require.False(t, ok)
			return nil
		}))
	})
}

// Two names can map to one key, and AcquireAll must not wait for itself.
func TestAcquireAllDeduplicatesKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t), lock.WithKey(strings.ToLower))
		all, err := l.AcquireAll(t.Context(), []string{"N", "n"})
		require.NoError(t, err)
		require.Len(t, all, 1)
		require.NoError(t, all.Release(t.Context()))
	})
}
