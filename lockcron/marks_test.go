package lockcron_test

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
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
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/rwlock"
)

const (
	everySecond = "* * * * * *"
	everyTen    = "*/10 * * * * *"
)

// startScheduler runs task on a cron expression with seconds, once for each argument, until stop.
func startScheduler(
	t *testing.T, l *lock.Locker, cron string, task func(string), args []string, opts ...gocron.SchedulerOption,
) (stop func()) {
	s, err := lockcron.NewScheduler(l, append(opts, gocron.WithStopTimeout(time.Hour))...)
	require.NoError(t, err)
	for _, arg := range args {
		_, err = s.NewJob(gocron.CronJob(cron, true), gocron.NewTask(task, arg))
		require.NoError(t, err)
	}
	s.Start()
	return func() { assert.NoError(t, s.Shutdown()) }
}

// A lateLocker stands for a machine whose runs start late.
type lateLocker struct {
	gocron.Locker
	by time.Duration
}

func (l lateLocker) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	time.Sleep(l.by)
	return l.Locker.Lock(ctx, name)
}

// runs reports whether locker lets a job of no duration run now.
func runs(t *testing.T, locker gocron.Locker) bool {
	lk, err := locker.Lock(t.Context(), "job")
	if err != nil {
		require.ErrorIs(t, err, lock.ErrHeld)
		return false
	}
	require.NoError(t, lk.Unlock(t.Context()))
	return true
}

func TestUntimedRunBelongsToCurrentSecond(t *testing.T) {
	const ms = time.Millisecond
	for offset, same := range map[time.Duration]bool{-101 * ms: false, -100 * ms: true, 899 * ms: true, 900 * ms: false} {
		synctest.Test(t, func(t *testing.T) {
			captureLog(t)
			store, due := locktest.New(t), time.Now().Add(time.Second)
			time.Sleep(time.Until(due.Add(min(offset, 0))))
			require.True(t, runs(t, lockcron.UntimedAdapter(lock.NewWithStore(store))))
			time.Sleep(time.Until(due.Add(max(offset, 0))))
			require.Equal(t, !same, runs(t, lockcron.UntimedAdapter(lock.NewWithStore(store))), offset)
		})
	}
}

// These are keys that a release has stored. Never change them, or derive them from the code.
func TestStoredFormats(t *testing.T) {
	for key, opt := range map[string]lock.Option{
		"lock:job@due:946684800{lock:job}":             lock.WithPrefix(""),
		"app:lock:job@due:946684800{app:lock:job}":     lock.WithPrefix("app:"),
		"{app}:lock:job@due:946684800{{app}:lock:job}": lock.WithPrefix("{app}:"),
		"mutex/job@due:946684800{mutex/job}":           lock.WithKey(func(name string) string { return "mutex/" + name }),
	} {
		synctest.Test(t, func(t *testing.T) {
			server := newCrashable(t)
			require.NoError(t, server.mini.Set(key, "6f0b1c52-7d1e-8a43-9c55-0e2f4b7a9d10:kept"))
			require.False(t, runs(t, lockcron.Adapter(server.locker(opt))), key)
			server.mini.Del(key)
			require.True(t, runs(t, lockcron.Adapter(server.locker(opt))), key)
			require.Equal(t, []string{key}, server.mini.Keys())
		})
	}
}

func TestMarksExpireAndHaveNoCounter(t *testing.T) {
	for _, fencing := range []lock.Option{lock.WithFencing(), lock.WithClockFencing()} {
		synctest.Test(t, func(t *testing.T) {
			server := newCrashable(t)
			var names sync.Map
			observer := lock.WithObserver(func(e lock.Event) { names.Store(e.Name, 0) })
			locker := lockcron.AdapterEvery(server.locker(fencing, observer), time.Second)
			for range 200 {
				time.Sleep(time.Second)
				require.True(t, runs(t, locker))
			}
			mark := fmt.Sprint("lock:job@due:", time.Now().Unix(), "{lock:job}") // in the slot of the lock
			require.InDelta(t, 121, len(server.mini.Keys()), 2)
			time.Sleep(120 * time.Second)
			require.Contains(t, server.mini.Keys(), mark)
			time.Sleep(2 * time.Second)
			require.Equal(t, []string{"fence:{lock:job}:job"}, server.mini.Keys())
			for name := range names.Range {
				require.Equal(t, "job", name, "a metric for each mark")
			}
		})
	}
}

// Redis stalls at the first tick. The hold counts from that tick, and so ends before the next.
func TestMinHoldRunsEveryTickAfterStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		opts := []lock.Option{lock.WithMinHold(8300 * time.Millisecond), lock.WithRetryWindow(3 * time.Second)}
		got := server.schedule(everyTen, 35, opts, func() {
			time.Sleep(9990 * time.Millisecond)
			server.proxy.Silence()
			time.Sleep(2310 * time.Millisecond)
			server.proxy.Heal()
		})
		require.Equal(t, []int{14, 20, 30}, got)
	})
}

func TestJobAndPlainLockExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		plain, locker := lock.NewWithStore(store), lockcron.Adapter(lock.NewWithStore(store))
		require.NoError(t, plain.Do(t.Context(), "job", func(context.Context) error {
			require.False(t, runs(t, locker))
			return nil
		}))
		lk, err := lockcron.Adapter(lock.NewWithStore(store)).Lock(t.Context(), "job")
		require.NoError(t, err, "a process that was refused has left a mark")
		_, err = plain.TryAcquire(t.Context(), "job")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NoError(t, lk.Unlock(t.Context()))
	})
}

func isMark(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "@due:") })
}

func TestFailedMarkDoesNotDropRun(t *testing.T) {
	const never = time.Hour
	denied := redistest.ReplyError("NOPERM No permissions to access a key")
	for name, c := range map[string]struct {
		fault                redistest.Action
		ttl, shutdown, delay time.Duration
		losesLock            bool
	}{
		"refused":            {denied, 10 * time.Second, never, 0, false},
		"no reply":           {redistest.SwallowReply(), 10 * time.Second, never, time.Minute, false},
		"lost lock":          {redistest.SwallowReply(), 10 * time.Second, never, time.Minute, true},
		"early shutdown":     {redistest.SwallowReply(), 10 * time.Second, time.Second, 4900 * time.Millisecond, false},
		"late shutdown":      {redistest.SwallowReply(), 10 * time.Second, 7 * time.Second, 7 * time.Second, false},
		"shutdown, long TTL": {redistest.SwallowReply(), time.Hour, time.Second, 5 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, logged := newCrashable(t), captureLog(t)
				server.proxy.On(isMark, c.fault)
				if c.losesLock {
					time.AfterFunc(time.Second, func() { server.mini.Del("lock:job") })
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(c.shutdown, cancel).Stop()
				lk, err := lockcron.Adapter(server.locker(lock.WithTTL(c.ttl))).Lock(ctx, "job")
				require.NoError(t, err)
				defer func() { assert.NoError(t, lk.Unlock(t.Context())) }()
				require.Contains(t, logged.String(), "cannot mark")
				if c.shutdown == never { // the last attempt is completed
					require.WithinRange(t, time.Now(), server.began.Add(c.delay), server.began.Add(c.delay+2*time.Second))
				} else {
					require.Equal(t, c.delay, time.Since(server.began).Truncate(100*time.Millisecond))
				}
				require.True(t, server.mini.Exists("lock:job"))
			})
		})
	}
}

// Redis stops replying between the lock and the mark.
func TestShutdownEndsMarkWithinSixSeconds(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 10 * time.Second, 30 * time.Second, time.Hour} {
		for _, shutdown := range []time.Duration{time.Millisecond, 9 * time.Second, 40 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				server := newCrashable(t)
				captureLog(t)
				marking := server.proxy.On(isMark, redistest.HoldRequest())
				go func() {
					<-marking.Hit(1)
					server.proxy.Silence()
				}()
				defer server.proxy.Heal()
				ctx, cancel := context.WithTimeout(t.Context(), shutdown)
				defer cancel()
				lk, err := lockcron.Adapter(server.locker(lock.WithTTL(ttl))).Lock(ctx, "job")
				assert.LessOrEqual(t, time.Since(server.began), shutdown+6*time.Second, "TTL %v", ttl)
				if err == nil {
					assert.Error(t, lk.Unlock(t.Context()))
				}
			})
		}
	}
}

// The user has the manual's rules, with the keys of locks narrowed to one name.
func TestDocumentedPermissionsAllowMarks(t *testing.T) {
	page, err := os.ReadFile("../docs/clients.md")
	require.NoError(t, err)
	expand := strings.NewReplacer("~PREFIXlock:*", "~lock:job", "PREFIX", "", "NAME", "job", `\|`, "|")
	rules := []string{"--user", "app", "on", ">secret"}
	for _, row := range []string{"Locks", "Wait queue", "Notifications", "Marks of lockcron"} {
		match := regexp.MustCompile(`\n\| ` + row + " \\| `(.+)`").FindStringSubmatch(string(page))
		require.NotNil(t, match, row)
		rules = append(rules, strings.Fields(expand.Replace(match[1]))...)
	}
	server, logged := redistest.Start(t, redistest.Redis7, rules...), captureLog(t)
	rdb := server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" })
	require.True(t, runs(t, lockcron.Adapter(lock.New(rdb))))
	require.Empty(t, logged.String())
	require.Len(t, server.Client(t).Keys(t.Context(), "lock:job@due:*").Val(), 1)
}

func TestMarkIsRetriedForTwoWindows(t *testing.T) {
	for window, want := range map[time.Duration]time.Duration{
		0: wholeLease / 2, 2 * time.Second: wholeLease / 2, 3 * time.Second: 6 * time.Second,
		29 * time.Second: 58 * time.Second, 31 * time.Second: time.Minute,
	} {
		synctest.Test(t, func(t *testing.T) {
			server := newCrashable(t)
			captureLog(t)
			server.proxy.On(isMark, redistest.ReplyError("LOADING"))
			require.True(t, runs(t, lockcron.Adapter(server.locker(lock.WithRetryWindow(window)))))
			require.Equal(t, want, time.Since(server.began), window)
		})
	}
}

func TestMarkIsInSlotOfLock(t *testing.T) {
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	rdb, logged := cluster.Client(t), captureLog(t)
	_, write := rwlock.New(rdb)
	for name, l := range map[string]*lock.Locker{
		"default":    lock.New(rdb),
		"prefix":     lock.New(rdb, lock.WithPrefix("{app}:")),
		"key":        lock.New(rdb, lock.WithKey(func(name string) string { return "mutex:" + name[:3] })),
		"same key":   lock.New(rdb, lock.WithPrefix("p:"), lock.WithKey(func(n string) string { return "p:lock:" + n[:3] })),
		"tagged key": lock.New(rdb, lock.WithKey(func(name string) string { return "mutex:{" + name + "}" })),
		"writer":     write,
	} {
		require.True(t, runs(t, lockcron.Adapter(l)), name)
		node, err := rdb.MasterForKey(t.Context(), l.Key("job"))
		require.NoError(t, err)
		marks := node.Keys(t.Context(), l.Key("job")+"@due:*").Val()
		require.Len(t, marks, 1, "%s: %s", name, logged)
		require.Equal(t, rdb.ClusterKeySlot(t.Context(), l.Key("job")).Val(), rdb.ClusterKeySlot(t.Context(), marks[0]).Val())
	}
}

// A tally counts the runs of each argument, and fails the test if two overlap.
type tally struct {
	t       *testing.T
	length  time.Duration
	running atomic.Int32

	mu   sync.Mutex
	runs map[string]int
}

func (c *tally) job(arg string) {
	assert.EqualValues(c.t, 1, c.running.Add(1), "jobs overlap")
	defer c.running.Add(-1)
	time.Sleep(c.length)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.runs[arg]++
}

func TestJobsThatShareNameAllRun(t *testing.T) {
	for _, length := range []time.Duration{0, 5 * time.Millisecond, 2 * time.Second} {
		for _, limit := range []uint{1, 2, 100} {
			t.Run(fmt.Sprint(length, "/", limit), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					store, logged := locktest.New(t), captureLog(t)
					c := &tally{t: t, length: length, runs: map[string]int{}}
					for i := range time.Duration(3) {
						defer startScheduler(t, lock.NewWithStore(store), everyTen, c.job, []string{"a", "b", "c"},
							lateBy(i*5*time.Millisecond), gocron.WithLimitConcurrentJobs(limit, gocron.LimitModeWait))()
					}
					time.Sleep(109 * time.Second)
					synctest.Wait()
					require.Equal(t, map[string]int{"a": 10, "b": 10, "c": 10}, c.runs)
					require.Equal(t, 3, strings.Count(logged.String(), "several jobs share a name"), "once in each process")
					require.LessOrEqual(t, strings.Count(logged.String(), "\n"), 3+9, "and once for each job")
				})
			})
		}
	}
}

// The other process holds the lock between two jobs, as it does while it reads the mark.
func TestJobOfMarkedSecondWaitsForLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		locker := lockcron.Adapter(lock.NewWithStore(store))
		require.True(t, runs(t, locker))
		store.Take("job", time.Second/2)
		require.True(t, runs(t, locker))
	})
}

// The lock is lost while the run is being marked, and another process has it for a while.
func TestMarkedRunWaitsForLockWithinLimitOfMinHold(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		hold, taken time.Duration
		wantRun     bool
	}{
		{0, 5 * time.Minute, true},
		{20 * s, 9 * s, true}, {20 * s, 11 * s, false},
		{time.Hour, 29 * s, true}, {time.Hour, 31 * s, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := newCrashable(t)
			captureLog(t)
			down := server.proxy.On(isMark, redistest.ReplyError("LOADING"))
			time.AfterFunc(s, func() { assert.NoError(t, server.mini.Set("lock:job", "other")) })
			time.AfterFunc(8*s, down.Off)
			time.AfterFunc(8*s+c.taken, func() { server.mini.Del("lock:job") })
			defer time.Sleep(c.taken)
			locker := lockcron.Adapter(server.locker(lock.WithMinHold(c.hold), lock.WithTTL(3*s)))
			require.Equal(t, c.wantRun, runs(t, locker), c)
			if c.wantRun { // the hold counts from when the run was due
				require.InDelta(t, max(c.hold-time.Since(server.began), 0), server.mini.TTL("lock:job"), float64(s/5), c)
			}
		})
	}
}

func TestJobsOnVariantsOfLockerAllRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t))
		require.True(t, runs(t, lockcron.Adapter(l)))
		require.True(t, runs(t, lockcron.Adapter(l.With(lock.WithTTL(time.Minute)))))
	})
}

func TestSlowMarkIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		require.True(t, runs(t, lockcron.Adapter(server.locker())))
		time.AfterFunc(3*time.Second, server.proxy.On(isMark, redistest.ReplyError("LOADING")).Off)
		require.False(t, runs(t, lockcron.Adapter(server.locker())))
		require.Empty(t, logged.String())
	})
}

// The first job gives up at the end of its window, just before Redis is back. Both are due again after a second.
func TestQueuedJobGivesUpAfterLongOutage(t *testing.T) {
	for window, wantRun := range map[time.Duration]bool{60 * time.Second: true, 62 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			server, logged := newCrashable(t), captureLog(t)
			locker := lockcron.AdapterEvery(server.locker(lock.WithRetryWindow(window)), time.Second)
			down := server.proxy.On(redistest.Arg("lock:job"), redistest.ReplyError("LOADING"))
			time.AfterFunc(window+time.Second, down.Off)
			go func() {
				_, err := locker.Lock(context.WithoutCancel(t.Context()), "job")
				assert.Error(t, err)
			}()
			synctest.Wait()
			lk, err := locker.Lock(t.Context(), "job")
			if require.Equal(t, wantRun, err == nil, logged); wantRun {
				require.NoError(t, lk.Unlock(t.Context()))
			}
		})
	}
}

// The first job is removed while it retries, which says nothing about other processes.
func TestQueuedJobRunsAfterRemovalOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		captureLog(t)
		locker := lockcron.AdapterEvery(server.locker(lock.WithRetryWindow(90*time.Second)), time.Second)
		time.AfterFunc(71*time.Second, server.proxy.On(redistest.Arg("lock:job"), redistest.ReplyError("LOADING")).Off)
		removed, remove := context.WithCancel(t.Context())
		time.AfterFunc(70*time.Second, remove)
		go func() {
			_, err := locker.Lock(removed, "job")
			assert.ErrorIs(t, err, context.Canceled)
		}()
		synctest.Wait()
		require.True(t, runs(t, locker))
	})
}

// Another process runs the second job while the first has no lock, and its mark then expires.
func TestQueuedJobGivesUpAfterLostLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		captureLog(t)
		locker := lockcron.AdapterEvery(server.locker(), time.Second)
		long, err := locker.Lock(context.WithoutCancel(t.Context()), "job")
		require.NoError(t, err)
		server.crash(1, 13)
		time.AfterFunc(3*time.Minute, func() { assert.Error(t, long.Unlock(t.Context())) })
		_, err = locker.Lock(t.Context(), "job")
		require.ErrorIs(t, err, lock.ErrLost)
		time.Sleep(time.Second / 2)
		require.True(t, runs(t, locker))
	})
}

func TestNextRunWaitsForSlowRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		locker := lockcron.Adapter(server.locker())
		lk, err := locker.Lock(t.Context(), "job")
		require.NoError(t, err)
		time.Sleep(time.Second)
		server.proxy.Latency(100 * time.Millisecond)
		go func() { assert.NoError(t, lk.Unlock(t.Context())) }()
		synctest.Wait()
		require.True(t, runs(t, locker))
	})
}

func TestQueueOfName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		captureLog(t)
		locker := lockcron.Adapter(lock.NewWithStore(locktest.New(t)))
		long, err := locker.Lock(t.Context(), "job")
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.False(t, runs(t, locker), "the next run of the same job")

		removed, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = locker.Lock(removed, "job")
		require.ErrorIs(t, err, context.DeadlineExceeded)

		other, cancel := context.WithCancel(t.Context())
		defer cancel()
		time.AfterFunc(time.Hour, func() { assert.NoError(t, long.Unlock(t.Context())) })
		next, err := locker.Lock(other, "job")
		require.NoError(t, err, "a job that is due later")
		require.NoError(t, next.Unlock(t.Context()))
	})
}

// Each round stands for a tick at which three machines start three jobs of one name.
func TestJobsThatShareNameOnRealServer(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	var machines []gocron.Locker
	for range 3 {
		machines = append(machines, lockcron.Adapter(lock.New(server.Client(t), lock.WithFencing())))
	}
	c := &tally{t: t, length: 5 * time.Millisecond, runs: map[string]int{}}
	for range 3 {
		time.Sleep(time.Until(time.Now().Add(1100 * time.Millisecond).Truncate(time.Second)))
		var all sync.WaitGroup
		for i, machine := range machines {
			for _, arg := range []string{"a", "b", "c"} {
				all.Go(func() {
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					if lk, err := (lateLocker{machine, time.Duration(i) * 10 * time.Millisecond}).Lock(ctx, "job"); err == nil {
						c.job(arg)
						assert.NoError(t, lk.Unlock(ctx))
					}
				})
			}
		}
		all.Wait()
	}
	require.Equal(t, map[string]int{"a": 3, "b": 3, "c": 3}, c.runs)
	require.Len(t, server.Client(t).Keys(t.Context(), "fence:*").Val(), 1)
}
