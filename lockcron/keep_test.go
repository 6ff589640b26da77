package lockcron_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

// The job is due every minute and takes 100 s, so the run at 120 must be skipped.
func TestLongJobBlocksNextRunAfterOutage(t *testing.T) {
	for name, outage := range map[string]func(*crashable){
		"silence":            func(c *crashable) { c.stall(70, 81) },
		"twice":              func(c *crashable) { c.stall(70, 81); c.stall(90, 101) },
		"until the next run": func(c *crashable) { c.stall(70, 119) },
		"past the next run":  func(c *crashable) { c.stall(110, 125) },
		"just past it": func(c *crashable) {
			c.sleepUntil(105)
			c.proxy.RefuseAll()
			c.sleepUntil(120)
			time.AfterFunc(900*time.Millisecond, c.proxy.Heal)
		},
		"slow loading":     func(c *crashable) { c.restart(110, 125, redistest.LoadedAOF) },
		"long restart":     func(c *crashable) { c.crash(70, 81) },
		"short restart":    func(c *crashable) { c.crash(70, 71) },
		"run in the pause": func(c *crashable) { c.crash(104, 115) },
	} {
		for _, hold := range []time.Duration{0, 50 * time.Second} {
			t.Run(name+"/"+hold.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := newCrashable(t)
					c := &tally{t: t, length: 100 * time.Second, runs: map[string]int{}}
					var stops []func()
					for range 3 {
						locker := server.locker(lock.WithMinHold(hold))
						stops = append(stops, startScheduler(t, locker, "0 * * * * *", c.job, []string{""}))
					}
					outage(server)
					server.sleepUntil(190)
					for _, stop := range stops {
						stop()
					}
					require.Equal(t, 2, c.runs[""], "at 60 and 180")
					require.False(t, server.mini.Exists("lock:job"))
				})
			})
		}
	}
}

// With a grace period of zero, both would share one queue in the process, which Inspect does not see.
func TestLongJobBlocksItsOwnProcessInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		locker := lockcron.Adapter(server.locker(lock.WithMinHold(10*time.Second), lock.WithGracePeriod(0)))
		lk, err := locker.Lock(t.Context(), "job")
		require.NoError(t, err)
		go server.restart(11, 23, redistest.LoadedAOF)
		server.sleepUntil(19) // the job has not lost its lock yet
		require.False(t, runs(t, locker))
		require.Equal(t, 19, server.now())
		server.sleepUntil(25)
		require.ErrorIs(t, lk.Unlock(t.Context()), lock.ErrLost)
	})
}

// At the end of the pause, the job would have to compete with a run that is waiting for it.
func TestJobReacquiresDuringPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		lk, err := lockcron.Adapter(server.locker()).Lock(t.Context(), "job")
		require.NoError(t, err)
		server.crash(5, 20)
		server.sleepUntil(21)
		require.True(t, server.mini.Exists("lock:job"))
		require.ErrorIs(t, lk.Unlock(t.Context()), lock.ErrLost)
	})
}

func TestHungJobCanBeFreed(t *testing.T) {
	for name, free := range map[string]func(context.Context, *lock.Locker) error{
		"Break":       func(ctx context.Context, l *lock.Locker) error { return l.Break(ctx, "job", "") },
		"BreakNow":    func(ctx context.Context, l *lock.Locker) error { return l.BreakNow(ctx, "job") },
		"WithMaxHold": func(context.Context, *lock.Locker) error { time.Sleep(time.Hour); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newCrashable(t).locker(lock.WithMaxHold(time.Hour))
				locker := lockcron.Adapter(l)
				hung, err := locker.Lock(t.Context(), "job")
				require.NoError(t, err)
				require.NoError(t, free(t.Context(), l))
				time.Sleep(15 * time.Second)
				require.True(t, runs(t, locker))
				require.ErrorIs(t, hung.Unlock(t.Context()), lock.ErrLost)
			})
		})
	}
}

func TestUnlockDuringOutageEndsReacquiring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		l := lock.NewWithStore(store)
		captureLog(t)
		lk, err := lockcron.Adapter(l).Lock(t.Context(), "job")
		require.NoError(t, err)
		store.Silence()
		time.Sleep(time.Minute)
		require.ErrorIs(t, lk.Unlock(t.Context()), lock.ErrLost)
		store.Heal()
		require.NoError(t, l.Wait(t.Context()))
		require.Empty(t, store.Held())
	})
}

func TestJobReacquiresOnRealServer(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	l := lock.New(server.Client(t), lock.WithTTL(5*time.Second))
	lk, err := lockcron.Adapter(l).Lock(t.Context(), "job")
	require.NoError(t, err)
	server.Kill()
	time.Sleep(1500 * time.Millisecond) // the length of the outage; uptime counts in whole seconds
	server.Restart(t)
	locked := func() bool { return rdb.Exists(t.Context(), "lock:job").Val() == 1 }
	require.Eventually(t, locked, time.Minute, 10*time.Millisecond)
	require.ErrorIs(t, lk.Unlock(t.Context()), lock.ErrLost)
	require.NoError(t, l.Wait(t.Context())) // an acquire that Unlock has interrupted is rolled back in the background
	assert.False(t, locked())
}
