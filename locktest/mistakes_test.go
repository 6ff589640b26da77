package locktest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/locktest"
)

// None of these tests calls Locker.Wait.
func TestMemoryLetsTestEndDuringOutage(t *testing.T) {
	for fault, begin := range map[string]func(*locktest.Memory){
		"Silence": (*locktest.Memory).Silence,
		"Fail":    func(m *locktest.Memory) { m.Fail(1000, errors.New("refused")) },
	} {
		for _, step := range []string{"acquire", "renewal", "release", "release, then Heal"} {
			t.Run(fault+"/"+step, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := locktest.New(t)
					if step == "acquire" {
						begin(m)
					}
					l := lock.NewWithStore(m, lock.WithMaxWait(3*time.Second))
					err := l.Do(t.Context(), "n", func(ctx context.Context) error {
						begin(m)
						if step == "renewal" {
							<-ctx.Done()
						}
						return nil
					})
					require.Equal(t, step == "acquire" || step == "renewal", err != nil, err)
					if step == "release, then Heal" {
						m.Heal()
					}
				})
			})
		}
	}
}

func TestNewReportsLeakDuringOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &recordingTB{TB: t}
		m := locktest.New(tb)
		lk, err := lock.NewWithStore(m).Acquire(t.Context(), "n")
		require.NoError(t, err)
		m.Silence()
		time.Sleep(5 * time.Second) // a renewal is blocked
		tb.cleanup()
		require.True(t, tb.failed)
		require.Contains(t, tb.output, "call Locker.Wait")
		require.NoError(t, lk.Release(t.Context()))
	})
}

func TestNewWaitsForLeaderToStop(t *testing.T) {
	test := func(t *testing.T) {
		l, leading := lock.NewWithStore(locktest.New(t)), make(chan struct{})
		go leader.Run(t.Context(), l, "n", func(ctx context.Context) error {
			close(leading)
			<-ctx.Done()
			return nil
		})
		<-leading
	}
	t.Run("real time", test)
	t.Run("virtual time", func(t *testing.T) { synctest.Test(t, test) })
}

func TestNewWaitsOnlyWhileLockIsHeld(t *testing.T) {
	for _, c := range []struct {
		hold, wait time.Duration
		fails      bool
	}{
		{0, 0, false},
		{999 * time.Millisecond, 999 * time.Millisecond, false},
		{1001 * time.Millisecond, time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			tb := &recordingTB{TB: t}
			l, done := lock.NewWithStore(locktest.New(tb)), make(chan error, 1)
			go func() {
				done <- l.Do(t.Context(), "n", func(context.Context) error { time.Sleep(c.hold); return nil })
			}()
			synctest.Wait()
			start := time.Now()
			tb.cleanup()
			assert.Equal(t, c.wait, time.Since(start), "hold of %v", c.hold)
			assert.Equal(t, c.fails, tb.failed, "hold of %v", c.hold)
			require.NoError(t, <-done)
		})
	}
}

func TestNewReportsLeakThatOutageWouldEndDuringItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &recordingTB{TB: t}
		m := locktest.New(tb)
		lk, err := lock.NewWithStore(m, lock.WithTTL(500*time.Millisecond)).Acquire(t.Context(), "n")
		require.NoError(t, err)
		m.Silence()
		tb.cleanup()
		assert.Contains(t, tb.output, `locks are still held: ["n"]`)
		require.NoError(t, lk.Release(t.Context()))
	})
}

func TestTakeAndLoseLogNameInPlaceOfKey(t *testing.T) {
	for _, opt := range []lock.Option{
		lock.WithPrefix("app:"), lock.WithKey(func(name string) string { return "mutex/" + name }),
	} {
		tb := &recordingTB{TB: t}
		m := locktest.New(tb)
		l := lock.NewWithStore(m, opt)
		m.Take("n", time.Hour)
		require.NoError(t, l.TryDo(t.Context(), "n", context.Cause))
		m.Lose("n")
		m.Lose(l.Key("n"))
		tb.cleanup()
		require.Contains(t, tb.output, `Take("n") matched no lock`)
		require.Contains(t, tb.output, `Lose("n") matched no lock`)
		require.NotContains(t, tb.output, l.Key("n"))
	}
}

func TestTakeAndLoseSpareOtherPrefixes(t *testing.T) {
	m := locktest.New(t)
	m.Take("n", time.Hour)
	prefixed := lock.NewWithStore(m, lock.WithPrefix("app:"))
	require.NoError(t, prefixed.TryDo(t.Context(), "n", func(context.Context) error {
		m.Lose("n")
		return nil
	}))
}

func TestNewReportsLeakThatExpiresDuringItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb := &recordingTB{TB: t}
		m := locktest.New(tb)
		l := lock.NewWithStore(m, lock.WithTTL(300*time.Millisecond), lock.WithMaxHold(500*time.Millisecond))
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		tb.cleanup()
		require.Empty(t, m.Held())
		require.Contains(t, tb.output, `locks are still held: ["n"]`)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

func TestNewFollowsLockThatIsResumedDuringItsWait(t *testing.T) {
	for _, releases := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			tb := &recordingTB{TB: t}
			l := lock.NewWithStore(locktest.New(tb))
			lk, err := l.Acquire(t.Context(), "n")
			require.NoError(t, err)
			ticket, err := lk.Handover(t.Context())
			require.NoError(t, err)
			done := make(chan struct{})
			go func() { defer close(done); tb.cleanup() }()
			synctest.Wait()

			lk, err = l.Resume(t.Context(), ticket)
			require.NoError(t, err)
			if releases {
				require.NoError(t, lk.Release(t.Context()))
			}
			<-done
			assert.Equal(t, !releases, tb.failed)
			require.NoError(t, lk.Release(t.Context()))
		})
	}
}
