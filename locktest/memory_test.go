package locktest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/locktest"
)

func TestMemoryDoesAllThatAStorePromises(t *testing.T) {
	locktest.RunInBubbles(t, func(t *testing.T) locktest.Backend {
		m := locktest.New(t)
		return locktest.Backend{
			New:       func(_ *testing.T, opts ...lock.Option) *lock.Locker { return lock.NewWithStore(m, opts...) },
			Delete:    func(_ *testing.T, name string) { m.Lose(name) },
			Overwrite: func(t *testing.T, name string) { m.Take(name, time.Minute); t.Cleanup(func() { m.Lose(name) }) },
			SetFence: func(t *testing.T, name string, n lock.Fence) {
				require.NoError(t, m.RaiseFence(t.Context(), driver.RaiseRequest{Key: driver.Key{Fence: schema.FenceKey("", name)}, AtLeast: int64(n)}))
			},
		}
	})
}

func TestMemoryFailsAsItIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l := lock.NewWithStore(m)
		refused := errors.New("refused")
		m.Fail(1, driver.Permanent(refused))
		_, err := l.Acquire(t.Context(), "n")
		require.ErrorIs(t, err, refused)

		start := time.Now()
		require.ErrorIs(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
			require.Equal(t, []string{"n"}, m.Held())
			m.Silence()
			<-ctx.Done()
			return nil
		}), lock.ErrLost)
		require.Less(t, time.Since(start), 15*time.Second)
		m.Heal()
		require.NoError(t, l.Wait(t.Context()))
	})
}

func TestALockThatIsLeftFailsTheTest(t *testing.T) {
	tb := &left{TB: t}
	m := locktest.New(tb)
	m.Take("another's", time.Minute)
	tb.cleanup()
	require.False(t, tb.failed)
	lk, err := lock.NewWithStore(m).TryAcquire(t.Context(), "n")
	require.NoError(t, err)
	tb.cleanup()
	require.True(t, tb.failed)
	require.NoError(t, lk.Release(t.Context()))
}

// A test names a lock by its name or, where an option chooses the key, by its key.
func TestTakeAndLoseFindTheLock(t *testing.T) {
	for _, c := range []struct {
		name, told string
		opt        lock.Option
	}{
		{"n", "n", lock.WithPrefix("")},
		{"clock:tick", "clock:tick", lock.WithPrefix("")},
		{"n", "app:lock:n", lock.WithPrefix("app:")},
		{"n", "mutex/n", lock.WithKey(func(name string) string { return "mutex/" + name })},
	} {
		t.Run(c.told, func(t *testing.T) {
			m := locktest.New(t)
			l := lock.NewWithStore(m, c.opt)
			m.Take(c.told, time.Minute)
			_, err := l.TryAcquire(t.Context(), c.name)
			require.ErrorIs(t, err, lock.ErrHeld)
			m.Lose(c.told)
			lk, err := l.TryAcquire(t.Context(), c.name)
			require.NoError(t, err)
			m.Lose(c.told)
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		})
	}
}

// left is a test that can fail.
type left struct {
	testing.TB
	cleanup func()
	failed  bool
}

func (l *left) Cleanup(f func())      { l.cleanup = f }
func (l *left) Errorf(string, ...any) { l.failed = true }
func (l *left) Helper()               {}

func BenchmarkDo(b *testing.B) {
	l := lock.NewWithStore(locktest.New(b))
	ctx := context.Background()
	for b.Loop() {
		if err := l.Do(ctx, "n", func(context.Context) error { return nil }); err != nil {
			b.Fatal(err)
		}
	}
}
