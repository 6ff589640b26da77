package lockcron_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/redlock"
)

const skippedLate = "a stall or an outage may have delayed"

// isCheck matches the check of a mark. Of the scripts for marks, only that one ends with an empty argument.
func isCheck(args []string) bool { return isMark(args) && args[len(args)-1] == "" && len(args) <= 7 }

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
						l := server.locker()
						s, err := gocron.NewScheduler(gocron.WithLimitConcurrentJobs(2, gocron.LimitModeWait))
						require.NoError(t, err)
						for job := range 10 {
							want[job] = 2
							_, err := s.NewJob(gocron.CronJob("* * * * *", false), gocron.NewTask(func() {
								mu.Lock()
								defer mu.Unlock()
								got[job]++
							}), gocron.WithName(fmt.Sprint(job)), gocron.WithDistributedJobLocker(lockcron.Locker(l)))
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

// A laggard is a process that Redis can hold up, beside another that it does not.
type laggard struct {
	*crashable
	base          *lock.Locker
	locker, other gocron.Locker
}

func newLaggard(t *testing.T) *laggard {
	server := newCrashable(t)
	base := server.locker()
	return &laggard{server, base, lockcron.Locker(base), lockcron.Locker(server.locker())}
}

// delay has a reply to one job take d, from now on.
func (l *laggard) delay(d time.Duration) {
	l.proxy.On(redistest.Arg("lock:slow"), redistest.DelayReply(d)).Times(1)
	lk, err := l.locker.Lock(l.t.Context(), "slow")
	require.NoError(l.t, err)
	require.NoError(l.t, lk.Unlock(l.t.Context()))
}

// delayUntil holds up the process from now until the given second, without a pause.
func (l *laggard) delayUntil(second int) {
	down := l.proxy.On(redistest.Arg("lock:slow"), redistest.ReplyError("LOADING"))
	defer down.Off()
	ctx, cancel := context.WithDeadline(l.t.Context(), l.began.Add(time.Duration(second)*time.Second))
	defer cancel()
	_, err := l.locker.Lock(ctx, "slow")
	require.Error(l.t, err)
}

// otherRunsAt has the other process run the job at the given second.
func (l *laggard) otherRunsAt(second int) {
	go func() {
		l.sleepUntil(second)
		assert.True(l.t, runs(l.t, l.other))
	}()
}

func (l *laggard) runsAt(second int) bool {
	l.sleepUntil(second)
	return runs(l.t, l.locker)
}

func TestOnlyLongDelayCounts(t *testing.T) {
	for d, wantRun := range map[time.Duration]bool{749 * time.Millisecond: true, 750 * time.Millisecond: false} {
		synctest.Test(t, func(t *testing.T) {
			l := newLaggard(t)
			captureLog(t)
			require.True(t, runs(t, l.other))
			l.delay(d)
			require.Equal(t, wantRun, l.runsAt(2), d)
		})
	}
}

// Other jobs keep succeeding while one waits for Redis.
func TestCallAmongOthersCountsOnlyIfItRetries(t *testing.T) {
	for name, c := range map[string]struct {
		wait    func(*laggard)
		wantRun bool
	}{
		"slow":    {func(l *laggard) { l.delay(990 * time.Millisecond) }, true},
		"retries": {func(l *laggard) { l.delayUntil(1) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLaggard(t)
				captureLog(t)
				require.True(t, runs(t, l.other))
				time.AfterFunc(time.Second/2, func() {
					if lk, err := l.locker.Lock(t.Context(), "another"); assert.NoError(t, err) {
						assert.NoError(t, lk.Unlock(t.Context()))
					}
				})
				c.wait(l)
				require.Equal(t, c.wantRun, l.runsAt(2))
			})
		})
	}
}

// The job is due at 0 and 10. The laggard starts the first run just before the second is due.
func TestCheckDoesNotBlockNextRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		require.True(t, runs(t, l.other))
		l.delayUntil(9)
		l.proxy.On(isCheck, redistest.DelayReply(300*time.Millisecond))
		time.Sleep(800 * time.Millisecond)
		l.otherRunsAt(10)
		require.False(t, runs(t, l.locker))
		require.True(t, l.mini.Exists("lock:job@due:946684810{lock:job}"))
	})
}

// Only the laggard cannot reach Redis, until shortly before the job is due again.
func TestMarkedRunDoesNotHoldBack(t *testing.T) {
	for _, marked := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			l, logged := newLaggard(t), captureLog(t)
			link := redistest.ProxyMini(t, l.mini)
			locker := lockcron.Locker(lock.New(link.Client(t)))
			time.AfterFunc(8*time.Second, link.On(redistest.Any(), redistest.ReplyError("LOADING")).Off)
			l.otherRunsAt(marked)
			require.False(t, runs(t, locker))
			require.Equal(t, 8, l.now())
			require.False(t, l.mini.Exists("lock:job"))
			require.Equal(t, marked > 0, strings.Contains(logged.String(), skippedLate))
			require.Equal(t, marked > 0, link.Count(redistest.All(isCheck, redistest.Cmd("evalsha"))) > 1)
		})
	}
}

// The outage alone is too short to count.
func TestHoldingBackIsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		require.True(t, runs(t, l.other))
		time.AfterFunc(300*time.Millisecond, l.proxy.On(redistest.Arg("lock:slow"), redistest.ReplyError("LOADING")).Off)
		l.delay(0)
		require.False(t, l.runsAt(3))
	})
}

func TestSecondsThatDelayedRunChecks(t *testing.T) {
	const never = 0
	for name, c := range map[string]struct {
		previous        int // when the job was last due in the laggard
		from, until     int // the delay
		other, starting int // when each process starts the job
		wantRun         bool
	}{
		"start of the delay":           {never, 40, 42, 40, 42, false},
		"before the delay":             {never, 40, 42, 39, 42, true},
		"after the delay":              {never, 40, 42, 44, 45, false},
		"9 s after the delay":          {never, 40, 42, 40, 51, false},
		"10 s after the delay":         {never, 40, 42, 50, 52, true},
		"15 s back":                    {never, 40, 60, 45, 60, false},
		"16 s back":                    {never, 40, 60, 44, 60, true},
		"later half since its run":     {40, 41, 50, 46, 50, false},
		"earlier half since its run":   {40, 41, 50, 45, 50, true},
		"earlier half of a long time":  {30, 41, 60, 45, 60, true},
		"delay is in the earlier half": {40, 41, 45, 47, 50, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, logged := newLaggard(t), captureLog(t)
				l.otherRunsAt(c.other)
				if c.previous != never {
					require.True(t, l.runsAt(c.previous))
				}
				l.sleepUntil(c.from)
				l.delayUntil(c.until)
				require.Equal(t, c.wantRun, l.runsAt(c.starting))
				require.Equal(t, !c.wantRun, strings.Contains(logged.String(), skippedLate))
			})
		})
	}
}

// The laggard asks first, and the other process, whose scheduler is late, gets the lock first.
func TestDelayedRunFindsLaterMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		l.proxy.On(redistest.Arg("lock:job"), redistest.DelayRequest(950*time.Millisecond)).Times(1)
		time.AfterFunc(920*time.Millisecond, func() { assert.True(t, runs(t, l.other)) })
		require.False(t, runs(t, l.locker))
	})
}

// The laggard's mark arrives only after it has lost the lock, and the other process has run the job.
func TestRunThatLosesLockChecksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		slow := l.proxy.On(redistest.Arg("lock:job@due:946684800{lock:job}"), redistest.ReplyError("LOADING"))
		time.AfterFunc(time.Second, func() { l.mini.Del("lock:job") })
		l.otherRunsAt(2)
		time.AfterFunc(8*time.Second, slow.Off)
		require.False(t, runs(t, l.locker))
		require.False(t, l.mini.Exists("lock:job"))
	})
}

func TestJobWithMinHoldDelaysOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		marking := l.locker
		require.True(t, runs(t, l.other))
		l.locker = lockcron.Locker(l.base.With(lock.WithMinHold(time.Hour)))
		l.delayUntil(3)
		require.False(t, runs(t, marking))
	})
}

func TestDelayLosesNoRunOfAnotherJob(t *testing.T) {
	// job returns the context of a job, which lasts until it is updated or removed.
	job := func(t *testing.T) (context.Context, context.CancelFunc) {
		ctx, remove := context.WithCancel(t.Context())
		t.Cleanup(remove)
		return ctx, remove
	}
	run := func(ctx context.Context, l *laggard) {
		lk, err := l.locker.Lock(ctx, "job")
		require.NoError(l.t, err)
		require.NoError(l.t, lk.Unlock(ctx))
	}
	for name, afterDelay := range map[string]func(*laggard){
		"name that is known to be shared": func(l *laggard) {
			first, _ := job(l.t)
			run(first, l)
			l.otherRunsAt(101)
			l.sleepUntil(100)
			l.delayUntil(102)
			second, _ := job(l.t)
			run(second, l)
		},
		"job that waits for another adapter's": func(l *laggard) {
			first, _ := job(l.t)
			lk, err := lockcron.Locker(l.base).Lock(first, "job")
			require.NoError(l.t, err)
			go func() {
				l.delayUntil(3)
				require.NoError(l.t, l.mini.Set("lock:job@due:946684802{lock:job}", "other"))
				assert.NoError(l.t, lk.Unlock(first))
			}()
			l.sleepUntil(1)
			run(l.t.Context(), l)
		},
		"updated job": func(l *laggard) {
			l.delayUntil(2)
			before, update := job(l.t)
			run(before, l)
			update()
			l.sleepUntil(4)
			run(l.t.Context(), l)
		},
		"adapter for each job": func(l *laggard) {
			other := lockcron.Locker(l.base)
			l.delayUntil(2)
			require.True(l.t, runs(l.t, other))
			require.True(l.t, l.runsAt(4))
		},
		"adapter that is newer than the mark": func(l *laggard) {
			l.otherRunsAt(1)
			l.delayUntil(2)
			require.True(l.t, runs(l.t, lockcron.Locker(l.base)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				captureLog(t)
				afterDelay(newLaggard(t))
			})
		})
	}
}

// Two processes take turns to run a job by hand. Another job is slow, but not because of Redis.
func TestHealthyRunChecksNoOtherSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		slow := &tally{t: t, length: 3 * time.Second, runs: map[string]int{}}
		defer startScheduler(t, l.locker, everyTen, slow.job, []string{"a", "b"})()
		for second := 0; second < 60; second += 4 {
			l.otherRunsAt(second + 3)
			require.True(t, l.runsAt(second+4))
		}
		require.Zero(t, l.proxy.Count(isCheck))
		l.delayUntil(65)
		require.True(t, l.runsAt(66))
		require.Equal(t, 4, l.proxy.Count(redistest.All(isCheck, redistest.Cmd("evalsha"))), "64 and 65, twice")
	})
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

func TestSkipOfDelayedRunIsLoggedOnceForEachJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, logged := newLaggard(t), captureLog(t)
		ctx, update := context.WithCancel(t.Context())
		defer update()
		for round, want := range []int{1, 1, 2} {
			if round == 2 {
				update()
				ctx = t.Context()
			}
			l.sleepUntil(60 * round)
			require.True(t, runs(t, l.other))
			l.delayUntil(60*round + 2)
			_, err := l.locker.Lock(ctx, "job")
			require.ErrorIs(t, err, lock.ErrHeld)
			require.Equal(t, want, strings.Count(logged.String(), skippedLate))
		}
		require.Len(t, l.mini.Keys(), 2, "a skipped run leaves no mark, and the first has expired")
	})
}

// The laggard learns of its delay only when it has the lock.
func TestShutdownDoesNotEndCheckUnderLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t)
		captureLog(t)
		l.proxy.On(redistest.Arg("lock:job"), redistest.DelayRequest(950*time.Millisecond)).Times(1)
		time.AfterFunc(920*time.Millisecond, func() { assert.True(t, runs(t, l.other)) })
		l.proxy.On(isCheck, redistest.DelayReply(100*time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := l.locker.Lock(ctx, "job")
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

func TestRunGoesAheadIfCheckFails(t *testing.T) {
	for name, c := range map[string]struct {
		fault   redistest.Action
		took    time.Duration
		wantRun bool
	}{
		"slow reply": {redistest.DelayReply(999 * time.Millisecond), 999 * time.Millisecond, false},
		"no reply":   {redistest.SwallowReply(), 4 * time.Second, true}, // before and under the lock
		"refusal":    {redistest.ReplyError("NOPERM No permissions to access a key"), 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLaggard(t)
				captureLog(t)
				require.True(t, runs(t, l.other))
				_, err := l.base.Inspect(t.Context(), "job") // loads the script
				require.NoError(t, err)
				l.delayUntil(1)
				l.proxy.On(isCheck, c.fault)
				began := time.Now()
				require.Equal(t, c.wantRun, runs(t, l.locker))
				require.Equal(t, c.took, time.Since(began).Truncate(time.Millisecond))
			})
		})
	}
}

// A delayed run meets the outage in a check, and any other run in its lock or its mark.
func TestOutageDuringCheckAddsNoDelay(t *testing.T) {
	beforeLock := func(l *laggard) (heal func()) {
		l.proxy.Silence()
		return l.proxy.Heal
	}
	afterLock := func(l *laggard) (heal func()) {
		locked := l.proxy.On(redistest.Arg("lock:job"), redistest.DelayReply(time.Millisecond)).Times(1)
		fails := func(m redistest.Match) redistest.Match {
			return func(args []string) bool { return m(args) && locked.Hits() > 0 }
		}
		l.proxy.On(fails(isCheck), redistest.SwallowReply())
		return l.proxy.On(fails(isMark), redistest.ReplyError("LOADING")).Off // these retries end on time
	}
	for name, c := range map[string]struct {
		outage         func(*laggard) (heal func())
		shutdown, heal time.Duration
	}{
		"before the lock":           {beforeLock, time.Hour, 5 * time.Second},
		"before the lock, shutdown": {beforeLock, time.Second / 2, time.Hour},
		"after the lock":            {afterLock, time.Hour, 3 * time.Second},
		"after the lock, for good":  {afterLock, time.Hour, time.Hour},
		"after the lock, shutdown":  {afterLock, time.Second / 2, time.Hour},
	} {
		took := func(delayed bool) (d time.Duration, ran bool) {
			synctest.Test(t, func(t *testing.T) {
				l := newLaggard(t)
				captureLog(t)
				l.locker = lockcron.Locker(l.base.With(lock.WithTTL(2 * time.Minute)))
				if delayed {
					l.delayUntil(5)
				}
				l.sleepUntil(5)
				heal := c.outage(l)
				defer heal()
				defer time.AfterFunc(c.heal, heal).Stop()
				ctx, cancel := context.WithTimeout(t.Context(), c.shutdown)
				defer cancel()
				began := time.Now()
				lk, err := l.locker.Lock(ctx, "job")
				if d, ran = time.Since(began), err == nil; ran {
					require.NoError(t, lk.Unlock(t.Context()))
					require.True(t, !delayed || l.proxy.Count(isCheck) > 0)
				}
			})
			return d, ran
		}
		limit, wantRun := took(false)
		got, ran := took(true)
		assert.Equal(t, wantRun, ran, name)
		assert.LessOrEqual(t, got, limit+time.Second/2, name) // retries have a random backoff
	}
}

// Inspect waits for a node that does not reply, so each check takes a second.
func TestSlowChecksCauseNoFurtherChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		captureLog(t)
		var servers []*crashable
		var nodes []redis.UniversalClient
		for i := range 3 {
			servers = append(servers, newCrashable(t))
			nodes = append(nodes, servers[i].proxy.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("node:", i) }))
		}
		base := redlock.New(nodes)
		l := &laggard{crashable: servers[0], locker: lockcron.Locker(base), other: lockcron.Locker(redlock.New(nodes))}
		servers[0].sleepUntil(60) // outlasts any pause
		require.True(t, runs(t, l.other))
		servers[2].proxy.Silence()
		defer servers[2].proxy.Heal()
		l.delayUntil(62)
		require.False(t, runs(t, l.locker))
		for second := 64; second < 90; second += 2 {
			l.sleepUntil(second)
			began := time.Now()
			lk, err := l.locker.Lock(t.Context(), fmt.Sprint(second))
			require.NoError(t, err)
			require.Equal(t, second < 72, time.Since(began) >= time.Second, "at %d", second)
			require.NoError(t, lk.Unlock(t.Context()))
		}
	})
}
