package sched_test

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/sched"
)

func completeIf(done bool) sched.Progress {
	if done {
		return sched.Complete
	}
	return sched.Incomplete
}

func TestSweeperRetriesWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sched.NewSweeper(context.Background(), 2, time.Second)
		start := time.Now()
		var tries []time.Duration
		s.Add(sched.Task{Until: start.Add(time.Hour), Do: func(context.Context) sched.Progress {
			tries = append(tries, time.Since(start))
			return completeIf(len(tries) == 5)
		}})
		require.NoError(t, s.Wait(t.Context()))
		ms := time.Millisecond
		require.Equal(t, []time.Duration{0, 50 * ms, 150 * ms, 350 * ms, 750 * ms}, tries)
	})
}

func TestSweeperMakesLastAttemptAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sched.NewSweeper(context.Background(), 2, time.Second)
		start := time.Now()
		var last time.Duration
		n := 0
		s.Add(sched.Task{Until: start.Add(10 * time.Second), Do: func(context.Context) sched.Progress {
			last = time.Since(start)
			n++
			return sched.Incomplete
		}})
		require.NoError(t, s.Wait(t.Context()))
		require.Equal(t, 10*time.Second, last)
		require.Less(t, n, 12)
	})
}

func TestSweeperLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sched.NewSweeper(context.Background(), 3, time.Second)
		var running, most, done atomic.Int32
		for range 100 {
			tries := 0
			s.Add(sched.Task{Until: time.Now().Add(time.Hour), Do: func(ctx context.Context) sched.Progress {
				most.Store(max(most.Load(), running.Add(1)))
				defer running.Add(-1)
				<-ctx.Done() // hangs until its time is over
				tries++
				if tries == 2 {
					done.Add(1)
				}
				return completeIf(tries == 2)
			}})
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, s.Wait(ctx), context.DeadlineExceeded)
		require.NoError(t, s.Wait(t.Context()))
		require.EqualValues(t, 100, done.Load())
		require.EqualValues(t, 3, most.Load())
	})
}

func TestSweeperDropsExpiredBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sched.NewSweeper(context.Background(), 2, time.Second)
		start := time.Now()
		tries := 0
		var mu sync.Mutex
		for range 400 {
			s.Add(sched.Task{Until: start.Add(3 * time.Second), Do: func(ctx context.Context) sched.Progress {
				mu.Lock()
				tries++
				mu.Unlock()
				<-ctx.Done()
				return sched.Incomplete
			}})
		}
		require.NoError(t, s.Wait(t.Context()))
		require.LessOrEqual(t, time.Since(start), 5*time.Second)
		require.Less(t, tries, 20)
	})
}

func TestSweeperRetriesAfterPanicOrGoexit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, fail := range []func(){func() { panic("task") }, runtime.Goexit} {
			s := sched.NewSweeper(context.Background(), 2, time.Second)
			for range 5 { // more than run at a time
				n := 0
				s.Add(sched.Task{Until: time.Now().Add(time.Hour), Do: func(context.Context) sched.Progress {
					if n++; n < 3 {
						fail()
					}
					return completeIf(n == 3)
				}})
			}
			require.NoError(t, s.Wait(t.Context()))
		}
	})
}

// failing adds n tasks for a server that fails at once, and counts their attempts.
func failing(s *sched.Sweeper, server string, n int) *atomic.Int32 {
	var attempts atomic.Int32
	until := time.Now().Add(9500 * time.Millisecond) // not when a slot becomes free
	for range n {
		s.Add(sched.Task{Server: server, Until: until, Do: func(context.Context) sched.Progress {
			attempts.Add(1)
			return sched.Failed
		}})
	}
	return &attempts
}

func TestSweeperLimitsRateOfFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sched.NewSweeper(context.Background(), 2, time.Second)
		attempts := failing(s, "", 100)
		require.NoError(t, s.Wait(t.Context()))
		require.EqualValues(t, 2*10, attempts.Load())
	})
}

func TestSweeperLimitsEachServerSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sched.NewSweeper(context.Background(), 2, time.Second)
		failing(s, "down", 100)
		start, finished := time.Now(), make(chan struct{})
		s.Add(sched.Task{
			Server: "up", Until: start.Add(time.Hour), OnFinish: func() { close(finished) },
			Do: func(context.Context) sched.Progress { return sched.Complete },
		})
		<-finished
		require.Zero(t, time.Since(start))
		require.NoError(t, s.Wait(t.Context()))
	})
}
