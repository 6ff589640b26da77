package guides

// These tests run runDaily of docs/jobs.md. Virtual time
// starts at midnight UTC on January 1, and days are numbered as in that month.

import (
	"context"
	"errors"
	"io"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

func TestDailyJobSurvivesOutage(t *testing.T) {
	process := func(ctx context.Context, l *lock.Locker, job func(context.Context) error) error {
		running, shutDown := context.WithTimeout(ctx, 10*time.Minute)
		defer shutDown()
		runDaily(running, l, func(ctx context.Context, _ time.Time) error { return job(ctx) })
		return l.Wait(ctx)
	}
	testenv.RequireJobSurvivesOutage(t, process)
}

// A pollCounter counts the calls of Err.
type pollCounter struct {
	context.Context
	polls atomic.Int32
}

func (c *pollCounter) Err() error {
	c.polls.Add(1)
	return c.Context.Err()
}

// One long timer would fire hours late on a machine that has slept. Virtual time
// cannot jump, so this counts how often the loop checks whether to go on waiting.
func TestDailyJobWakesEveryMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, runs := testenv.NewWorld(t, true).Locker(t), 0
		ctx := &pollCounter{Context: testenv.CancelAfter(t, 10*time.Hour, nil)}
		runDaily(ctx, l, func(context.Context, time.Time) error {
			runs++
			return nil
		})
		require.Equal(t, 1, runs)
		require.GreaterOrEqual(t, ctx.polls.Load(), int32(10*60))
	})
}

func TestDailyJobIsRetriedAfterPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		runs := 0
		runDaily(ctx, testenv.NewWorld(t, true).Locker(t), func(context.Context, time.Time) error {
			if runs++; runs == 1 {
				panic("a bad record")
			}
			return nil
		})
		require.Equal(t, 2, runs)
	})
}

// The job skips each item that fails, so it returns nil when its context has ended.
func TestInterruptedDailyJobIsNotDone(t *testing.T) {
	const items, perItem = 100, time.Minute
	for name, processes := range map[string][]time.Duration{ // how long each runs, one after another
		"shutdown": {50 * time.Minute, 2 * time.Hour},
		"timeout":  {2 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				billed, runs := 0, 0
				for _, lifetime := range processes {
					ctx := testenv.CancelAfter(t, lifetime, nil)
					runDaily(ctx, w.Locker(t), func(ctx context.Context, _ time.Time) error {
						for runs++; billed < items && sched.Sleep(ctx, perItem); {
							billed++
						}
						return nil
					})
				}
				require.Equal(t, items, billed)
				require.Equal(t, 2, runs)
			})
		})
	}
}

func TestBrokenDailyJobRunsAtMost300Times(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer log.SetOutput(log.Writer())
		log.SetOutput(io.Discard)
		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour-time.Minute)
		defer cancel()
		runs := 0
		runDaily(ctx, testenv.NewWorld(t, true).Locker(t), func(context.Context, time.Time) error {
			runs++
			time.Sleep(time.Second)
			return errors.New("a bad record")
		})
		require.InDelta(t, 275, runs, 25)
	})
}

// The process holds another lock, and Redis is silent as the job ends.
func TestDailyJobContinuesAfterUnconfirmedMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		l := w.Locker(t)
		defer testenv.Release(t, testenv.Acquire(t, l, "other"))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		runs := 0
		runDaily(ctx, l, func(context.Context, time.Time) error {
			runs++
			w.Proxy.Silence()
			time.AfterFunc(3*time.Second, w.Proxy.Heal)
			return nil
		})
		require.Equal(t, 1, runs)
		require.Equal(t, 10*time.Minute, w.Elapsed(), "it returns when its context ends")
	})
}

// A service is a set of processes that call runDaily. Its job takes a minute, and must run alone.
type service struct {
	t *testing.T
	w *testenv.World

	failUntil time.Time // the first day's run fails until then
	running   atomic.Int32

	mu   sync.Mutex // guards done
	done []int      // the day of each completed run
}

type process struct {
	proxy *redistest.Proxy
	stop  func()
}

// inService starts three processes at noon, and calls test halfway through the next day's run.
func inService(t *testing.T, test func(t *testing.T, s *service, processes []process)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &service{t: t, w: testenv.NewWorld(t, true)}
		time.Sleep(12 * time.Hour)
		processes := []process{s.start(), s.start(), s.start()}
		s.requireDoneBy(1, 13*time.Hour, 1) // the warning about the first deployment
		s.requireDoneBy(2, 30*time.Second, 1)
		test(t, s, processes)
	})
}

func (s *service) start() process {
	proxy := redistest.ProxyMini(s.t, s.w.Mini)
	locker := lock.New(proxy.Client(s.t), lock.WithMaxWait(5*time.Second))
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { runDaily(ctx, locker, s.job) })
	stop := func() {
		cancel()
		running.Wait()
		assert.NoError(s.t, locker.Wait(context.Background()))
	}
	s.t.Cleanup(stop)
	return process{proxy, stop}
}

func (s *service) job(ctx context.Context, due time.Time) error {
	assert.EqualValues(s.t, 1, s.running.Add(1), "runs overlap")
	defer s.running.Add(-1)
	if !sched.Sleep(ctx, time.Minute) {
		return context.Cause(ctx)
	}
	if due.Day() == 1 && time.Now().Before(s.failUntil) {
		return errors.New("the database is down")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done = append(s.done, due.Day())
	return nil
}

// requireDoneBy sleeps until a time of a day, and then checks the completed runs.
func (s *service) requireDoneBy(day int, at time.Duration, want ...int) {
	s.t.Helper()
	time.Sleep(time.Until(time.Date(2000, 1, day, 0, 0, 0, 0, time.UTC).Add(at)))
	s.mu.Lock()
	defer s.mu.Unlock()
	require.Equal(s.t, want, s.done)
}

func TestDailyJobSurvivesRollingDeployment(t *testing.T) {
	for _, killed := range []bool{false, true} {
		for _, gap := range []time.Duration{0, 20 * time.Second} {
			inService(t, func(t *testing.T, s *service, processes []process) {
				var stopping sync.WaitGroup
				for _, old := range processes {
					if killed {
						old.proxy.RefuseAll()
					}
					stopping.Go(old.stop)
					s.start()
					time.Sleep(gap)
				}
				stopping.Wait()
				s.requireDoneBy(2, 10*time.Minute, 1, 2)
				s.requireDoneBy(2, 24*time.Hour-time.Minute, 1, 2)
				s.start() // neither repeats the day's run nor starts the next
				s.requireDoneBy(3, time.Minute-time.Second, 1, 2)
				s.requireDoneBy(3, time.Hour, 1, 2, 3)
			})
		}
	}
}

// The run succeeds during the pause, but its mark is never stored, so it is repeated.
func TestDailyJobContinuesAfterPauseThatOutlastsEveryTimeout(t *testing.T) {
	inService(t, func(t *testing.T, s *service, processes []process) {
		for _, p := range processes {
			p.proxy.Silence()
			time.AfterFunc(70*time.Minute, p.proxy.Heal)
		}
		s.requireDoneBy(2, 90*time.Minute, 1, 2, 2)
		s.requireDoneBy(3, time.Hour, 1, 2, 2, 3)
	})
}

func TestDailyJobIsRetriedUntilTwoHoursBeforeNext(t *testing.T) {
	for recovery, want := range map[time.Duration][]int{2 * time.Minute: {1, 2}, 10 * time.Minute: {2}} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(22*time.Hour - 8*time.Minute)
			s := &service{t: t, w: testenv.NewWorld(t, true), failUntil: time.Now().Add(recovery)}
			s.start()
			s.requireDoneBy(2, time.Hour, want...)
		})
	}
}

// The first process would still be on the run of the first day when the second starts that of the next.
func TestDailyJobDoesNotOverlapWithNextDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(24*time.Hour - 30*time.Second)
		s := &service{t: t, w: testenv.NewWorld(t, true)}
		s.start()
		time.Sleep(40 * time.Second)
		s.start()
		s.requireDoneBy(2, 2*time.Minute, 2)
	})
}

func TestDailyJobThatIsTooLateIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged strings.Builder
		defer log.SetOutput(log.Writer())
		log.SetOutput(&logged)
		time.Sleep(22*time.Hour + 30*time.Minute)
		s := &service{t: t, w: testenv.NewWorld(t, true)}
		late := s.start()
		s.requireDoneBy(2, 2*time.Minute, 2)
		late.stop()
		require.Equal(t, 1, strings.Count(logged.String(), "too late to start"))
	})
}

func TestDailyJobThatHangsBlocksOnlyItsOwnDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(20*time.Hour + 50*time.Minute)
		s := &service{t: t, w: testenv.NewWorld(t, true)}
		ctx, cancel := context.WithCancel(t.Context())
		var hung sync.WaitGroup
		hung.Go(func() {
			runDaily(ctx, s.w.Locker(t), func(context.Context, time.Time) error {
				<-ctx.Done() // not the job's own context
				return ctx.Err()
			})
		})
		defer hung.Wait()
		defer cancel()
		s.requireDoneBy(1, 21*time.Hour)
		s.start()
		s.requireDoneBy(2, 0)
		s.requireDoneBy(2, time.Hour, 2)
	})
}

func TestLostMarkRepeatsDailyJobOnlyAtStartUp(t *testing.T) {
	inService(t, func(t *testing.T, s *service, _ []process) {
		s.requireDoneBy(2, time.Hour, 1, 2)
		s.w.Mini.FlushAll()
		s.requireDoneBy(2, 12*time.Hour, 1, 2)
		s.start()
		s.requireDoneBy(2, 13*time.Hour, 1, 2, 2)
	})
}
