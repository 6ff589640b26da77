package lockcron_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

// The job is due at 60. It starts within the given time after the outage, which may include a pause.
func TestRunStartsAfterShortOutage(t *testing.T) {
	for name, c := range map[string]struct {
		outage        func(*crashable)
		until, within int
	}{
		"restart":       {func(c *crashable) { c.restart(59, 62, redistest.LoadedAOF) }, 62, 2},
		"empty restart": {func(c *crashable) { c.crash(59, 62) }, 62, 11},
		"short stall":   {func(c *crashable) { c.stall(59, 63) }, 63, 2},
		"long stall":    {func(c *crashable) { c.stall(59, 66) }, 66, 3},
		"stall of TTLs": {func(c *crashable) { c.stall(59, 82) }, 82, 3},
	} {
		for _, hold := range []time.Duration{0, 50 * time.Second} {
			t.Run(name+"/"+hold.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server, logged := newCrashable(t), captureLog(t)
					runs := server.schedule("0 * * * * *", 130, []lock.Option{lock.WithMinHold(hold)}, func() {
						c.outage(server)
					})
					require.Len(t, runs, 2, runs)
					require.InDelta(t, c.until, runs[0], float64(c.within))
					require.Equal(t, 120, runs[1])
					require.Regexp(t, `^.*starts late.*\n$`, logged.String())
				})
			})
		}
	}
}

// The outage begins between the lock and the mark of the first process, while the other is late.
func TestMarkOutlastsRetriesOfOthers(t *testing.T) {
	for _, until := range []int{3, 7, 12, 29, 30, 31, 45} {
		for _, loaded := range []redistest.Loaded{redistest.LoadedAOF, redistest.LoadedNothing} {
			synctest.Test(t, func(t *testing.T) {
				server := newCrashable(t)
				captureLog(t)
				refusal := server.proxy.On(isMark, redistest.ReplyError("LOADING"))
				var count atomic.Int32
				var all sync.WaitGroup
				for _, late := range []time.Duration{0, 750 * time.Millisecond} {
					locker := lockcron.Adapter(server.locker(lock.WithTTL(30 * time.Second)))
					all.Go(func() {
						if lk, err := (lateLocker{locker, late}).Lock(t.Context(), "job"); err == nil {
							count.Add(1)
							assert.NoError(t, lk.Unlock(t.Context()))
						}
					})
				}
				synctest.Wait()
				server.restart(0, until, loaded)
				refusal.Off()
				all.Wait()
				require.EqualValues(t, 1, count.Load(), "back at %d with %q", until, loaded)
			})
		}
	}
}

func TestRetryWindow(t *testing.T) {
	hold, window := lock.WithMinHold, lock.WithRetryWindow
	for name, c := range map[string]struct {
		opts []lock.Option
		want time.Duration
	}{
		"default":          {nil, 30 * time.Second},
		"long hold":        {[]lock.Option{hold(61 * time.Second)}, 30 * time.Second},
		"short hold":       {[]lock.Option{hold(time.Minute)}, 30*time.Second - 1},
		"shorter hold":     {[]lock.Option{hold(8 * time.Second)}, 4*time.Second - 1},
		"shortest hold":    {[]lock.Option{hold(1)}, 0},
		"own window":       {[]lock.Option{window(3 * time.Second)}, 3 * time.Second},
		"own, long window": {[]lock.Option{hold(time.Hour), window(time.Minute)}, time.Minute},
		"no window":        {[]lock.Option{window(0)}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, logged := newCrashable(t), captureLog(t)
				server.proxy.On(redistest.Arg("lock:job"), redistest.ReplyError("LOADING"))
				_, err := lockcron.Adapter(server.locker(c.opts...)).Lock(t.Context(), "job")
				require.ErrorContains(t, err, "LOADING")
				if c.want == 0 { // a call without a window repeats an attempt that is in doubt
					require.Less(t, time.Since(server.began), 10*time.Millisecond)
				} else {
					require.Equal(t, c.want, time.Since(server.began))
				}
				require.Contains(t, logged.String(), "skipping a scheduled run")
			})
		})
	}
}

// A call without a window makes a second attempt too, if the first is in doubt.
func TestOnlyRunThatNeedsWindowHoldsBack(t *testing.T) {
	for failures, want := range []int{0, 0, 1} {
		synctest.Test(t, func(t *testing.T) {
			store, began := locktest.New(t), time.Now()
			captureLog(t)
			store.Fail(failures, lock.ErrUnknown)
			require.True(t, runs(t, lockcron.Adapter(lock.NewWithStore(store))))
			require.EqualValues(t, want, time.Since(began)/time.Second, "after %d failures", failures)
		})
	}
}

func TestRunHoldsBackLongerAfterLongOutage(t *testing.T) {
	const ms = time.Millisecond
	for outage, want := range map[time.Duration]time.Duration{3990 * ms: 1500 * ms, 4000 * ms: 3000 * ms} {
		synctest.Test(t, func(t *testing.T) {
			store, began := locktest.New(t), time.Now()
			captureLog(t)
			store.Silence()
			time.AfterFunc(outage, store.Heal)
			require.True(t, runs(t, lockcron.Adapter(lock.NewWithStore(store))))
			require.Equal(t, outage+want, time.Since(began))
		})
	}
}

// The run gets its lock at 5 s, and would start at 8 s.
func TestShutdownDropsRunOnlyInFirstHalfOfLongHoldBack(t *testing.T) {
	for shutdown, wantRun := range map[time.Duration]bool{6490 * time.Millisecond: false, 6510 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			store, began := locktest.New(t), time.Now()
			captureLog(t)
			store.Silence()
			time.AfterFunc(5*time.Second, store.Heal)
			ctx, cancel := context.WithTimeout(t.Context(), shutdown)
			defer cancel()
			lk, err := lockcron.Adapter(lock.NewWithStore(store)).Lock(ctx, "job")
			require.Equal(t, shutdown, time.Since(began))
			if require.Equal(t, wantRun, err == nil, err); wantRun {
				require.NoError(t, lk.Unlock(t.Context()))
			}
		})
	}
}

func TestOnlyLateRunIsLogged(t *testing.T) {
	for stall, want := range map[time.Duration]bool{990 * time.Millisecond: false, 1001 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			server, logged := newCrashable(t), captureLog(t)
			locker := lockcron.Adapter(server.locker())
			require.True(t, runs(t, locker)) // opens the connection
			server.sleepUntil(5)
			server.proxy.Silence()
			time.AfterFunc(stall, server.proxy.Heal)
			require.True(t, runs(t, locker))
			require.Equal(t, 6, server.now())
			require.Equal(t, want, logged.String() != "", logged)
		})
	}
}

func TestRunThatGivesWayLeavesNoHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		go server.restart(0, 2, redistest.LoadedAOF)
		synctest.Wait()
		var waiter sync.WaitGroup
		waiter.Go(func() {
			time.Sleep(2500 * time.Millisecond)
			assert.NoError(t, server.locker().Do(t.Context(), "job", func(context.Context) error { return nil }))
		})
		_, err := lockcron.Adapter(server.locker(lock.WithMinHold(time.Hour))).Lock(t.Context(), "job")
		require.Error(t, err)
		waiter.Wait()
		require.Less(t, server.now(), 5)
		require.Regexp(t, "skipping a scheduled run.*previous run", logged.String())
	})
}

func TestRunGivesWayOnlyToEarlyWaiter(t *testing.T) {
	for arrival, want := range map[time.Duration]bool{1490 * time.Millisecond: false, 1550 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			store := locktest.New(t)
			captureLog(t)
			store.Fail(2, lock.ErrUnknown)
			var waiter sync.WaitGroup
			defer waiter.Wait()
			waiter.Go(func() {
				time.Sleep(arrival)
				assert.NoError(t, lock.NewWithStore(store).Do(t.Context(), "job", func(context.Context) error { return nil }))
			})
			lk, err := lockcron.Adapter(lock.NewWithStore(store)).Lock(t.Context(), "job")
			if require.Equal(t, want, err == nil, arrival); want {
				require.NoError(t, lk.Unlock(t.Context()))
			}
		})
	}
}

func TestShutdownSkipsRunThatHoldsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		go server.restart(0, 2, redistest.LoadedAOF)
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2500*time.Millisecond, cancel)
		_, err := lockcron.Adapter(server.locker()).Lock(ctx, "job")
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, 2500*time.Millisecond, time.Since(server.began))
		require.Empty(t, server.mini.Keys())
		require.Contains(t, logged.String(), "skipping a scheduled run")
	})
}

// When the server resumes, it runs the acquire of the run at 120, with a key that would last for the whole hold.
func TestStallBeyondWindowDoesNotBlockNextRun(t *testing.T) {
	for _, until := range []int{150, 175} {
		synctest.Test(t, func(t *testing.T) {
			server := newCrashable(t)
			captureLog(t)
			opts := []lock.Option{lock.WithMinHold(50 * time.Second)}
			runs := server.schedule("0 * * * * *", 190, opts, func() { server.stall(119, until) })
			require.Equal(t, []int{60, 180}, runs, until)
		})
	}
}

func TestRunThatLosesLockWhileItHoldsBackIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		go server.restart(0, 2, redistest.LoadedAOF)
		synctest.Wait()
		time.AfterFunc(2400*time.Millisecond, server.mini.FlushAll)
		_, err := lockcron.Adapter(server.locker(lock.WithTTL(time.Second))).Lock(t.Context(), "job")
		require.ErrorIs(t, err, lock.ErrLost)
		require.Contains(t, logged.String(), "skipping a scheduled run")
	})
}

// Three schedulers have twenty jobs each, which become due in the outage.
func TestJobsRunOnceThroughOutageOnRealServer(t *testing.T) {
	type step = func(*redistest.Server)
	for name, outage := range map[string][2]step{
		"restart": {(*redistest.Server).Kill, func(s *redistest.Server) { s.Restart(t) }},
		"stall":   {(*redistest.Server).Pause, (*redistest.Server).Resume},
	} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes")
			captureLog(t)
			var runs [20]atomic.Int32
			var decided sync.WaitGroup
			var schedulers []gocron.Scheduler
			for range 3 {
				skipped := gocron.WithEventListeners(gocron.AfterLockError(func(uuid.UUID, string, error) { decided.Done() }))
				s, err := lockcron.NewScheduler(lock.New(server.Client(t)), gocron.WithGlobalJobOptions(skipped))
				require.NoError(t, err)
				schedulers = append(schedulers, s)
			}
			outage[0](server)
			due := time.Now().Add(1500 * time.Millisecond).Truncate(time.Second)
			for _, s := range schedulers {
				for i := range runs {
					decided.Add(1)
					_, err := s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartDateTime(due)),
						gocron.NewTask(func() { runs[i].Add(1); decided.Done() }), gocron.WithName(fmt.Sprint(i)))
					require.NoError(t, err)
				}
				s.Start()
				defer func() { assert.NoError(t, s.Shutdown()) }()
			}
			time.Sleep(time.Until(due.Add(3500 * time.Millisecond))) // the length of the outage
			outage[1](server)
			decided.Wait()
			for i := range runs {
				require.EqualValues(t, 1, runs[i].Load(), "job %d", i)
			}
		})
	}
}
