package lockcron_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
)

// isCheck matches the check of a mark. Of the scripts for marks, only that one ends with an empty argument.
func isCheck(args []string) bool { return isMark(args) && args[len(args)-1] == "" && len(args) <= 7 }

func TestProcessThatIsSeveralRunsLateRepeatsNone(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		logged := captureLog(t)
		w.add(w.process(), hourly, "job", time.Second)
		w.add(w.process(lateBy(150*time.Minute)), hourly, "job", time.Second)
		w.sleepUntil(10*time.Hour + 59*time.Minute)
		require.Len(t, w.runs("job"), 10)
		require.Empty(t, logged.String())
	})
}

// Redis stalls for 20 s at each tick, just after one process has run the job and before the other asks.
func TestStalledRedisRepeatsNoRun(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		captureLog(t)
		w.add(w.process(), minutely, "job", 0)
		w.add(w.process(lateBy(1500*time.Millisecond)), minutely, "job", 0)
		for tick := 60; tick <= 600; tick += 60 {
			for _, server := range w.servers {
				go server.stall(tick+1, tick+21)
			}
		}
		w.sleepUntil(650 * time.Second)
		require.Len(t, w.runs("job"), 10)
	})
}

// One process has queued three runs behind a long job. The marks of the first two have expired by then.
func TestBacklogThatRanElsewhereIsSkipped(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		w.add(w.process(), hourly, "job", 0)
		blocked := w.process(limit(1))
		w.add(blocked, w.at(time.Minute), "long", 210*time.Minute)
		w.add(blocked, hourly, "job", 0)
		w.sleepUntil(230 * time.Minute)
		require.Equal(t, []time.Duration{time.Hour, 2 * time.Hour, 3 * time.Hour}, w.runs("job"))
	})
}

// The runs at 60 and 120 are queued behind a long job. Another process has had only the second.
func TestQueuedRunIsSkippedOnlyIfItsMarkMayHaveExpired(t *testing.T) {
	for until, want := range map[time.Duration][]time.Duration{
		179 * time.Second: seconds(120, 179), 181 * time.Second: seconds(120),
	} {
		onRedis(t, func(t *testing.T, w *world) {
			w.add(w.process(), w.at(2*time.Minute), "job", 0)
			blocked := w.process(limit(1))
			w.add(blocked, w.at(time.Second), "long", until-time.Second)
			w.add(blocked, w.at(time.Minute, 2*time.Minute), "job", 0)
			w.sleepUntil(5 * time.Minute)
			require.Equal(t, want, w.runs("job"))
		})
	}
}

// The late process reaches the run at 10 just before the next is due, and holds the lock when the other tries.
func TestLateProcessTakesRunThatItHasBlocked(t *testing.T) {
	for mode, opts := range map[string][]gocron.SchedulerOption{
		"plain": nil, "singleton": {gocron.WithGlobalJobOptions(queued)}, "limit": {limit(2)},
	} {
		t.Run(mode, func(t *testing.T) {
			onRedis(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				link := redistest.ProxyMini(t, w.servers[0].mini)
				slow := lock.New(link.Client(t))
				require.True(t, runs(t, lockcron.Adapter(slow))) // opens the connection
				link.On(redistest.Any(), redistest.DelayReply(300*time.Millisecond))
				w.add(w.process(), w.at(seconds(10, 20)...), "job", 0)
				late := &lateOnce{Clock: clockwork.NewRealClock(), by: 9800 * time.Millisecond}
				w.add(w.scheduler(slow, append(opts, gocron.WithClock(late))...), w.at(seconds(10, 20)...), "job", 0)
				w.sleepUntil(40 * time.Second)
				require.Len(t, w.runs("job"), 2)
				require.Greater(t, w.runs("job")[1], 20*time.Second)
				require.NotContains(t, logged.String(), noScheduledTime)
			})
		})
	}
}

// A lateOnce delays only its first timer.
type lateOnce struct {
	clockwork.Clock
	by time.Duration
}

func (c *lateOnce) AfterFunc(d time.Duration, f func()) clockwork.Timer {
	d, c.by = d+c.by, 0
	return c.Clock.AfterFunc(d, f)
}

// Nothing that a late run does waits for all nodes.
func TestSilentNodeOfRedlockDelaysNoLateRun(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		if len(w.servers) > 1 {
			w.servers[2].proxy.Silence()
			defer w.servers[2].proxy.Heal()
		}
		w.add(w.process(lateBy(50*time.Second)), minutely, "job", 0)
		w.sleepUntil(110500 * time.Millisecond)
		require.Len(t, w.runs("job"), 1)
	})
}

// Only one process cannot reach Redis, until shortly before the job is due again.
func TestMarkedRunDoesNotHoldBack(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		link := redistest.ProxyMini(t, w.servers[0].mini)
		time.AfterFunc(19*time.Second, link.On(redistest.Any(), redistest.ReplyError("LOADING")).Off)
		w.add(w.process(), gocron.CronJob(everyTen, true), "job", 0)
		w.add(w.scheduler(lock.New(link.Client(t)), lateBy(time.Millisecond)), gocron.CronJob(everyTen, true), "job", 0)
		w.sleepUntil(25 * time.Second)
		require.Equal(t, seconds(10, 20), w.runs("job"))
	})
}

// Three processes have ten short jobs, which are due at 60 and 120, and run two at a time.
func TestJobsBehindDelayedRunsRunOnce(t *testing.T) {
	restart := func(seconds int) func(*crashable) {
		return func(c *crashable) { c.restart(60, 60+seconds, redistest.LoadedAOF) }
	}
	stall := func(seconds int) func(*crashable) { return func(c *crashable) { c.stall(60, 60+seconds) } }
	step := 3 * time.Millisecond
	if testing.Short() {
		step *= 3
	}
	for name, outage := range map[string]func(*crashable){
		"restart for 3 s": restart(3), "restart for 10 s": restart(10),
		"stall for 1 s": stall(1), "stall for 3 s": stall(3), "stall for 7 s": stall(7), "stall for 10 s": stall(10),
		"stall for 20 s": stall(20),
	} {
		// The outage meets the first locks, their marks, their releases, or later jobs.
		for offset := -time.Millisecond; offset < 30*time.Millisecond; offset += step {
			t.Run(fmt.Sprint(name, "/", offset), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := newCrashable(t)
					captureLog(t)
					server.proxy.Latency(2 * time.Millisecond)
					var mu sync.Mutex
					got, want := map[int]int{}, map[int]int{}
					for range 3 {
						s, err := lockcron.NewScheduler(server.locker(), limit(2))
						require.NoError(t, err)
						for job := range 10 {
							want[job] = 2
							_, err := s.NewJob(gocron.CronJob("* * * * *", false), gocron.NewTask(func() {
								mu.Lock()
								defer mu.Unlock()
								got[job]++
							}), gocron.WithName(fmt.Sprint(job)))
							require.NoError(t, err)
						}
						s.Start()
						defer func() { assert.NoError(t, s.Shutdown()) }()
					}
					server.began = server.began.Add(offset)
					outage(server)
					server.sleepUntil(125)
					mu.Lock()
					defer mu.Unlock()
					require.Equal(t, want, got)
				})
			})
		}
	}
}

func TestFrequentJobLosesNoTickAfterOutage(t *testing.T) {
	for _, interval := range []int{1, 2, 3, 5, 10} {
		for lasts := 1; lasts <= 10; lasts += 3 {
			synctest.Test(t, func(t *testing.T) {
				server := newCrashable(t)
				captureLog(t)
				server.proxy.Latency(time.Millisecond) // or gocron reschedules a run that starts on a whole second for that second
				got := server.schedule(fmt.Sprintf("*/%d * * * * *", interval), 59, nil, func() { server.stall(29, 29+lasts) })
				require.LessOrEqual(t, len(got), 58/interval, got)
				for tick := interval; tick < 59; tick += interval {
					if tick < 29 || tick > 29+lasts+3 { // a run that has retried holds back
						require.Contains(t, got, tick, "every %d s, stall of %d s", interval, lasts)
					}
				}
			})
		}
	}
}
