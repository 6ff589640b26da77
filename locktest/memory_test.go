package locktest_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/locktest"
)

func TestConformanceOnMemory(t *testing.T) {
	locktest.RunInBubbles(t, func(t *testing.T) locktest.Backend {
		m := locktest.New(t)
		return locktest.Backend{
			New:    func(_ *testing.T, opts ...lock.Option) *lock.Locker { return lock.NewWithStore(m, opts...) },
			Delete: func(_ *testing.T, name string) { m.Lose(name) },
			Overwrite: func(t *testing.T, name string) {
				m.Take(name, time.Minute)
				t.Cleanup(func() { m.Lose(name) })
			},
			SetFence: func(t *testing.T, name string, n lock.Fence) {
				key := driver.Key{Fence: schema.FenceKey("", name)}
				require.NoError(t, m.RaiseFence(t.Context(), driver.RaiseRequest{Key: key, AtLeast: int64(n)}))
			},
		}
	})
}

func TestMemoryInjectsFaults(t *testing.T) {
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

func TestFailTakesAnyCount(t *testing.T) {
	const calls = 5
	refused := errors.New("refused")
	for n, want := range map[int]int{math.MinInt: 0, -1: 0, 0: 0, 1: 1, 3: 3, math.MaxInt32: calls, math.MaxInt: calls} {
		m := locktest.New(t)
		l := lock.NewWithStore(m)
		m.Fail(n, refused)
		failed := 0
		for range calls {
			if errors.Is(l.TryDo(t.Context(), "n", context.Cause), refused) {
				failed++
			}
		}
		require.Equal(t, want, failed, "Fail(%d)", n)
		m.Heal()
		require.NoError(t, l.TryDo(t.Context(), "n", context.Cause))
	}
}

// A retry without a delay would never let virtual time advance.
func TestWaiterPausesBetweenFailures(t *testing.T) {
	for _, fault := range []error{
		lock.ErrGracePeriod, &lock.GracePeriodError{}, &lock.GracePeriodError{Remaining: time.Minute},
		lock.ErrHeld, lock.ErrNotReplicated, lock.ErrUnknown,
	} {
		synctest.Test(t, func(t *testing.T) {
			m := locktest.New(t)
			m.Fail(10_000, fault)
			l := lock.NewWithStore(m, lock.WithMaxWait(5*time.Second))
			require.ErrorIs(t, l.Do(t.Context(), "n", context.Cause), fault)
		})
	}
}

func TestNewFailsTestIfLockIsHeld(t *testing.T) {
	tb := &recordingTB{TB: t}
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

// A test identifies a lock by name or, if an option changes the key, by key.
func TestTakeAndLoseAcceptNameOrKey(t *testing.T) {
	for _, c := range []struct {
		name, target string
		opt          lock.Option
	}{
		{"n", "n", lock.WithPrefix("")},
		{"clock:tick", "clock:tick", lock.WithPrefix("")},
		{"n", "app:lock:n", lock.WithPrefix("app:")},
		{"n", "mutex/n", lock.WithKey(func(name string) string { return "mutex/" + name })},
	} {
		t.Run(c.target, func(t *testing.T) {
			m := locktest.New(t)
			l := lock.NewWithStore(m, c.opt)
			m.Take(c.target, time.Minute)
			_, err := l.TryAcquire(t.Context(), c.name)
			require.ErrorIs(t, err, lock.ErrHeld)
			m.Lose(c.target)
			lk, err := l.TryAcquire(t.Context(), c.name)
			require.NoError(t, err)
			m.Lose(c.target)
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		})
	}
}

// recordingTB captures the cleanup and records failures.
type recordingTB struct {
	testing.TB
	cleanup func()
	failed  bool
	output  string
}

func (tb *recordingTB) Cleanup(f func()) { tb.cleanup = f }
func (tb *recordingTB) Helper()          {}

func (tb *recordingTB) Logf(format string, args ...any) { tb.output += fmt.Sprintf(format, args...) }

func (tb *recordingTB) Errorf(format string, args ...any) {
	tb.failed = true
	tb.Logf(format, args...)
}

func BenchmarkDo(b *testing.B) {
	l := lock.NewWithStore(locktest.New(b))
	ctx := context.Background()
	for b.Loop() {
		if err := l.Do(ctx, "n", func(context.Context) error { return nil }); err != nil {
			b.Fatal(err)
		}
	}
}

func TestMemoryLetsClaimsOutliveTest(t *testing.T) {
	m := locktest.New(t) // its cleanup must not fail the test
	l := lock.NewWithStore(m)
	for name, token := range map[string]string{"own": "another", "random": ""} {
		_, err := l.Claim(t.Context(), name, token, time.Hour)
		require.NoError(t, err)
	}
	require.Equal(t, []string{"own", "random"}, m.Held())

	m.Take("own", time.Hour)
	require.ErrorIs(t, l.ReleaseClaim(t.Context(), "own", "another"), lock.ErrLost)
}
