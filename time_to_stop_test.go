package lock_test

import (
	"context"
	"errors"
	"fmt"
	"io"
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
	"github.com/lock/lock/leader"
)

// These tests run withTimeToStop, from the example of that name.

const timeToStop = testenv.TTL / 4

// A slowStopper is work that needs some time to stop, and then returns nil.
type slowStopper struct {
	needs   time.Duration
	running atomic.Bool
}

func (s *slowStopper) work(ctx context.Context) error {
	s.running.Store(true)
	defer s.running.Store(false)
	<-ctx.Done()
	time.Sleep(s.needs)
	return nil
}

// overlaps waits for the lock, and reports whether the work is still running when it is granted.
func (s *slowStopper) overlaps(t *testing.T, successor *lock.Locker, name string) (running bool) {
	t.Helper()
	require.True(t, s.running.Load(), "the work has stopped too soon")
	require.NoError(t, successor.Do(t.Context(), name, func(context.Context) error {
		running = s.running.Load()
		return nil
	}))
	return running
}

// goDo starts a call of Do, and returns once it is blocked.
func goDo(t *testing.T, l *lock.Locker, fn func(context.Context) error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- l.Do(t.Context(), "n", fn) }()
	synctest.Wait()
	return result
}

// outages make Redis unreachable for the clients of a proxy.
var outages = map[string]func(*redistest.Proxy){
	"silent": (*redistest.Proxy).Silence, "refusing": (*redistest.Proxy).RefuseAll,
}

func TestTimeToStopPreventsOverlap(t *testing.T) {
	for name, begin := range outages {
		for _, wrapped := range []bool{true, false} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				s := &slowStopper{needs: timeToStop}
				fn := s.work
				if wrapped {
					fn = withTimeToStop(timeToStop, fn)
				}
				result := goDo(t, w.Locker(t), fn)
				time.Sleep(time.Minute)
				begin(w.Proxy)
				defer w.Proxy.Heal()
				require.Equal(t, !wrapped, s.overlaps(t, w.Direct(t), "n"), name)
				require.ErrorIs(t, <-result, lock.ErrLost, name)
			})
		}
	}
}

func TestTimeToStopPassesOnResult(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, want := range []error{nil, io.EOF} {
			require.Equal(t, want, w.Locker(t).Do(t.Context(), "n", withTimeToStop(timeToStop, func(context.Context) error {
				time.Sleep(time.Minute)
				return want
			})))
		}
	})
}

// stoppedByOutage returns work that causes an outage, ends it when it is stopped, and returns nil.
// So the lock is never lost, and only the wrapper knows that the work is unfinished.
func stoppedByOutage(w *testenv.World) func(context.Context) error {
	return func(ctx context.Context) error {
		w.Proxy.Silence()
		<-ctx.Done()
		w.Proxy.Heal()
		return nil
	}
}

func TestTimeToStopNeverReportsStoppedWorkAsSuccess(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		stoppedByDeletion := func(ctx context.Context) error {
			w.Mini.Del("lock:n")
			<-ctx.Done()
			return nil
		}
		for _, fn := range []func(context.Context) error{stoppedByOutage(w), stoppedByDeletion} {
			require.ErrorIs(t, l.Do(ctx, "n", withTimeToStop(timeToStop, fn)), lock.ErrLost)

			err := l.Once(ctx, "n", time.Hour, withTimeToStop(timeToStop, fn))
			require.ErrorIs(t, err, lock.ErrLost)
			require.NotErrorIs(t, err, lock.ErrNotMarked)
			require.False(t, w.Mini.Exists("lock:n"), "a done mark is stored")
		}
		err := l.Do(ctx, "n", withTimeToStop(timeToStop, func(ctx context.Context) error {
			return errors.Join(stoppedByOutage(w)(ctx), io.EOF)
		}))
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestTimeToStopLetsLeaderRejoin(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		terms := 0
		require.NoError(t, leader.Run(t.Context(), w.Locker(t), "n", withTimeToStop(timeToStop,
			func(ctx context.Context) error {
				if terms++; terms == 1 {
					return stoppedByOutage(w)(ctx)
				}
				return nil
			})))
		require.Equal(t, 2, terms)
	})
}

func TestTimeToStopKeepsLeadersApart(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &slowStopper{needs: timeToStop}
		ctx, shutDown := context.WithCancel(t.Context())
		result, l := make(chan error), w.Locker(t)
		go func() { result <- leader.Run(ctx, l, "n", withTimeToStop(timeToStop, s.work)) }()
		time.Sleep(time.Minute)
		w.Proxy.Silence()
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		w.Proxy.Heal()
		time.Sleep(time.Minute)
		require.True(t, s.running.Load(), "the former leader has not rejoined")
		shutDown()
		require.NoError(t, <-result)
	})
}

func TestTimeToStopComesBeforeMaxHold(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &slowStopper{needs: timeToStop}
		result := goDo(t, w.Locker(t, lock.WithMaxHold(time.Minute)), withTimeToStop(timeToStop, s.work))
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		require.InDelta(t, 60, w.Elapsed().Seconds(), 1)
		require.ErrorIs(t, <-result, lock.ErrLost)
	})
}

// The last caller inherits a lease that was acquired, and last renewed, before its own grant.
func TestTimeToStopAfterHandoffs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, s := w.Locker(t), &slowStopper{needs: timeToStop}
		first := testenv.Acquire(t, l, "n")
		inherit := func(fn func(context.Context) error) <-chan error {
			return goDo(t, l, withTimeToStop(timeToStop, func(ctx context.Context) error {
				held, _ := lock.FromContext(ctx)
				assert.True(t, testenv.SameLease(first, held), "no handoff")
				return fn(ctx)
			}))
		}
		quick := inherit(func(ctx context.Context) error {
			time.Sleep(400 * time.Millisecond)
			w.Proxy.Silence()
			return ctx.Err()
		})
		last := inherit(s.work)
		time.Sleep(400 * time.Millisecond)
		testenv.Release(t, first)
		defer w.Proxy.Heal()
		require.NoError(t, <-quick)
		synctest.Wait()
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		require.ErrorIs(t, <-last, lock.ErrLost)
	})
}

func TestTimeToStopWithReducedTTL(t *testing.T) {
	const period = 3 * time.Second
	strict := []lock.Option{lock.WithTTL(testenv.TTL), lock.WithGracePeriod(period)}
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Replicate(t)
		l := w.Locker(t, strict...)
		require.ErrorIs(t, l.Do(t.Context(), "n", withTimeToStop(timeToStop, workFor(time.Minute))), lock.ErrLost,
			"a quarter of the TTL before its reduction is too long")

		s := &slowStopper{needs: period / 4}
		result := goDo(t, l, withTimeToStop(period/4, s.work))
		time.Sleep(time.Minute)
		w.Proxy.Silence()
		defer w.Proxy.Heal()
		require.False(t, s.overlaps(t, w.Direct(t, strict...), "n"))
		require.ErrorIs(t, <-result, lock.ErrLost)
	})
}

// workFor returns work that takes d, and that returns nil even if it is stopped.
func workFor(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		sched.Sleep(ctx, d)
		return nil
	}
}

func TestTimeToStopOfTwoThirdsOfTTLStopsHealthyWork(t *testing.T) {
	for d, stopped := range map[time.Duration]bool{
		testenv.TTL * 6 / 10: false, testenv.TTL * 7 / 10: true, 2 * testenv.TTL: true,
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			err := w.Locker(t).Do(t.Context(), "n", withTimeToStop(d, workFor(time.Minute)))
			require.Equal(t, stopped, errors.Is(err, lock.ErrLost), "%v: %v", d, err)
		})
	}
}

// An outage begins in each phase of the renewals, of which the worst is just before one is due.
func TestTimeToStopShortensOutageSurvived(t *testing.T) {
	const ms, phases = time.Millisecond, 12
	for name, begin := range outages {
		for _, c := range []struct {
			ttl, d, outage time.Duration
			survives       bool
		}{
			{testenv.TTL, 0, 5800 * ms, true},
			{testenv.TTL, timeToStop, testenv.TTL / 3, true},
			{testenv.TTL, timeToStop, 5800 * ms, false},
			{testenv.TTL + 2*timeToStop, timeToStop, 5800 * ms, true},
		} {
			t.Run(fmt.Sprintf("%s %v", name, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var holders sync.WaitGroup
					var stopped atomic.Int32
					for phase := range time.Duration(phases) {
						w := testenv.NewWorld(t, true)
						l, at := w.Locker(t, lock.WithTTL(c.ttl)), c.ttl/3*(phase+1)/phases
						time.AfterFunc(at, func() { begin(w.Proxy) })
						time.AfterFunc(at+c.outage, w.Proxy.Heal)
						holders.Go(func() {
							if l.Do(t.Context(), "n", withTimeToStop(c.d, workFor(2*c.ttl))) != nil {
								stopped.Add(1)
							}
						})
					}
					holders.Wait()
					require.Equal(t, c.survives, stopped.Load() == 0, "%d holders were stopped", stopped.Load())
				})
			})
		}
	}
}

// Only the renewals of one name fail, as when its shard is unreachable.
func TestTimeToStopWatchesOnlyOneLockOfDoAll(t *testing.T) {
	for name, overlaps := range map[string]bool{"a": true, "b": false} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			s, result, l := &slowStopper{needs: timeToStop}, make(chan error), w.Locker(t)
			go func() { result <- l.DoAll(t.Context(), []string{"a", "b"}, withTimeToStop(timeToStop, s.work)) }()
			synctest.Wait()
			w.Proxy.On(redistest.All(testenv.Renewals, redistest.Arg("lock:"+name)), redistest.ReplyError("LOADING"))
			require.Equal(t, overlaps, s.overlaps(t, w.Direct(t), name))
			require.ErrorIs(t, <-result, lock.ErrLost)
		})
	}
}
