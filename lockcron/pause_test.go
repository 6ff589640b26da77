package lockcron_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/restart"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

// A crashable is a server in virtual time. Its times are in seconds since its creation.
type crashable struct {
	t     *testing.T
	mini  *miniredis.Miniredis
	proxy *redistest.Proxy
	began time.Time
}

func newCrashable(t *testing.T) *crashable {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // for the clients' background work
	mini := redistest.Mini(t)
	return &crashable{t, mini, redistest.ProxyMini(t, mini), time.Now()}
}

func (c *crashable) now() int { return int(time.Since(c.began).Round(time.Second).Seconds()) }

func (c *crashable) sleepUntil(second int) {
	time.Sleep(time.Until(c.began.Add(time.Duration(second) * time.Second)))
}

// locker returns a process's Locker, which logs nothing.
func (c *crashable) locker(opts ...lock.Option) *lock.Locker {
	return lock.New(c.proxy.Client(c.t), lock.WithLogger(slog.New(slog.DiscardHandler))).With(opts...)
}

// crash makes the server refuse all commands from one time, and start empty at another.
func (c *crashable) crash(from, until int) { c.restart(from, until, redistest.LoadedNothing) }

// restart is crash for a server that may keep its data.
func (c *crashable) restart(from, until int, loaded redistest.Loaded) {
	c.sleepUntil(from)
	down := c.proxy.On(func([]string) bool { return true }, redistest.ReplyError("LOADING Redis is starting"))
	c.sleepUntil(until)
	if loaded == redistest.LoadedNothing {
		c.mini.FlushAll()
	}
	redistest.UptimeOf(c.mini).Restart(loaded)
	down.Off()
}

// stall makes the server hold back all commands between two times.
func (c *crashable) stall(from, until int) {
	c.sleepUntil(from)
	c.proxy.Silence()
	c.sleepUntil(until)
	c.proxy.Heal()
}

// schedule runs a short job in three processes until the given time, and returns when it ran.
func (c *crashable) schedule(cron string, until int, opts []lock.Option, meanwhile func()) []int {
	return c.scheduleWith(cron, until, func() (gocron.Scheduler, error) {
		return lockcron.NewScheduler(c.locker(opts...))
	}, meanwhile)
}

func (c *crashable) scheduleWith(
	cron string, until int, newScheduler func() (gocron.Scheduler, error), meanwhile func(),
) (runs []int) {
	var mu sync.Mutex
	var schedulers []gocron.Scheduler
	for range 3 {
		s, err := newScheduler()
		require.NoError(c.t, err)
		_, err = s.NewJob(gocron.CronJob(cron, true), gocron.NewTask(func() {
			mu.Lock()
			defer mu.Unlock()
			runs = append(runs, c.now())
		}), gocron.WithName("job"))
		require.NoError(c.t, err)
		s.Start()
		schedulers = append(schedulers, s)
	}
	meanwhile()
	c.sleepUntil(until)
	for _, s := range schedulers {
		assert.NoError(c.t, s.Shutdown())
	}
	return runs
}

// With the default TTL, the pause ends 11 s after a start on a whole second.
func TestSchedulerWaitsForPause(t *testing.T) {
	const everyMinute = "0 * * * * *"
	hold := lock.WithMinHold(55 * time.Second)
	for name, c := range map[string]struct {
		opts    []lock.Option
		crashes [][2]int
		first   int // when the run that is due at 60 starts
	}{
		"default window":   {nil, [][2]int{{58, 59}}, 70},
		"no window":        {[]lock.Option{lock.WithRetryWindow(0)}, [][2]int{{58, 59}}, 70},
		"past the window":  {[]lock.Option{lock.WithMinHold(0)}, [][2]int{{58, 85}}, 96},
		"long TTL":         {[]lock.Option{lock.WithTTL(2 * time.Minute)}, [][2]int{{58, 59}}, 90},
		"WithMaxWait":      {[]lock.Option{lock.WithMaxWait(time.Second)}, [][2]int{{58, 59}}, 70},
		"shorter window":   {[]lock.Option{lock.WithRetryWindow(3 * time.Second)}, [][2]int{{58, 59}}, 70},
		"longer window":    {[]lock.Option{lock.WithRetryWindow(25 * time.Second)}, [][2]int{{58, 65}}, 76},
		"outage in window": {[]lock.Option{lock.WithRetryWindow(4 * time.Second)}, [][2]int{{58, 62}}, 73},
		"short hold":       {[]lock.Option{lock.WithMinHold(time.Second)}, [][2]int{{58, 59}}, 70},
		"second restart":   {nil, [][2]int{{58, 59}, {64, 66}}, 77},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, logged := newCrashable(t), captureLog(t)
				runs := server.schedule(everyMinute, 190, append([]lock.Option{hold}, c.opts...), func() {
					for _, crash := range c.crashes {
						server.crash(crash[0], crash[1])
					}
				})
				require.Equal(t, []int{c.first, 120, 180}, runs)
				synctest.Wait()
				require.NotRegexp(t, "skipping|WithRetryWindow", logged.String())
			})
		})
	}
}

func TestSchedulerMergesRunsInPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		opts := []lock.Option{lock.WithMinHold(4 * time.Second)}
		runs := server.schedule("*/5 * * * * *", 32, opts, func() { server.crash(6, 6) })
		require.Equal(t, []int{5, 17, 20, 25, 30}, runs)
		require.Regexp(t, `^.*may replace runs of its job.* name=job delay=7s\n$`, logged.String())
	})
}

func TestShutdownEndsWaitForPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		require.Empty(t, server.schedule("0 * * * * *", 63, nil, func() { server.crash(58, 59) }))
		require.Equal(t, 63, server.now())
		require.Equal(t, 3, strings.Count(logged.String(), "skipping a scheduled run"))
	})
}

func TestSchedulerWithoutWindowWaitsForNothingButPause(t *testing.T) {
	for name, refusal := range map[string]error{
		"grace period":          &lock.GracePeriodError{Remaining: time.Second},
		"one node of a Redlock": fmt.Errorf("no quorum: %w", restart.ErrRestarted),
	} {
		t.Run(name, func(t *testing.T) {
			store := locktest.New(t)
			store.Fail(1, refusal)
			captureLog(t)
			_, err := lockcron.Adapter(lock.NewWithStore(store, lock.WithRetryWindow(0))).Lock(t.Context(), "job")
			require.ErrorIs(t, err, refusal)
		})
	}
}

// A scheduler with a limit on concurrent jobs can try long after the pause.
func TestLateRunKeepsHalfOfItsHold(t *testing.T) {
	for hold, want := range map[time.Duration]time.Duration{
		24 * time.Second: 13 * time.Second, 20 * time.Second: 10 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			server := newCrashable(t)
			locker := lockcron.Adapter(server.locker(lock.WithMinHold(hold)))
			server.crash(5, 5)
			lk, err := locker.Lock(t.Context(), "job")
			require.NoError(t, err)
			require.NoError(t, lk.Unlock(t.Context()))
			require.Equal(t, want+time.Millisecond, server.mini.TTL("lock:job"))
		})
	}
}

func TestIsLeaderStopsWaitingWhenCampaignEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		ctx, cancel := context.WithCancel(t.Context())
		elector := lockcron.Campaign(ctx, server.locker(), "cron")
		server.crash(5, 5)
		server.sleepUntil(10)
		time.AfterFunc(time.Second, cancel)
		require.Error(t, elector.IsLeader(t.Context()))
		require.Equal(t, 11, server.now())
	})
}

func TestCampaignRunsEachTickOnceThroughPause(t *testing.T) {
	for name, c := range map[string]struct {
		crash [2]int
		want  []int
	}{
		"before the leader notices": {[2]int{120, 120}, []int{60, 120, 180}},
		"in the pause":              {[2]int{113, 114}, []int{60, 125, 180}},
		"after the lease":           {[2]int{65, 115}, []int{60, 126, 180}},
		"another may have led":      {[2]int{45, 115}, []int{180}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCrashable(t)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				captureLog(t)
				runs := server.scheduleWith("0 * * * * *", 190, func() (gocron.Scheduler, error) {
					return gocron.NewScheduler(gocron.WithDistributedElector(lockcron.Campaign(ctx, server.locker(), "cron")))
				}, func() { server.crash(c.crash[0], c.crash[1]) })
				require.Equal(t, c.want, runs)
			})
		})
	}
}
