package guides

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/guides/sqlservice"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// These tests follow "In a request handler" in docs/recipes.md, and "Semaphores" in docs/kinds.md.

const (
	shortDeadline, longDeadline = 150 * time.Millisecond, 2 * time.Second
	handlerWork                 = 50 * time.Millisecond
)

func work(ctx context.Context) error { return workFor(ctx, handlerWork) }

func workFor(ctx context.Context, d time.Duration) error {
	if !sched.Sleep(ctx, d) {
		return ctx.Err()
	}
	return nil
}

// recipeHandler has the page's code.
func recipeHandler(ctx context.Context, _ *redis.Client, locker *lock.Locker, transfer sqlservice.Work) error {
	wait := 80 * time.Millisecond
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)-55*time.Millisecond) // leaves time for the work
	}
	lk, err := locker.With(lock.WithMaxWait(wait)).Acquire(ctx, "account:42") // ctx ends only the wait
	if err != nil {
		return err
	}
	err = lk.Do(func(ctx context.Context) error { // Do also releases the lock
		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		return transfer(ctx) // sends its SQL through inTx
	})
	return err
}

func TestRecipeHandlerIsThatOfPage(t *testing.T) {
	source := readFiles(t, ".go")["integration/guides/handler_test.go"]
	require.Contains(t, strings.ReplaceAll(source, "\n\t", "\n"), blockWith(t, recipesPage, "transfer("))
}

// A load is a stream of requests for one name, at random times.
type load struct {
	processes int
	factor    float64 // of the name's capacity
	uneven    bool    // the work takes between none and all of handlerWork, and not always all
	deadlines []time.Duration
}

type served struct{ inTime, interrupted int }

// serve sends 1,200 requests, which alternate between the deadlines and go to random processes.
func (l load) serve(t *testing.T, handler sqlservice.Program) map[time.Duration]served {
	t.Helper()
	results := map[time.Duration]served{}
	synctest.Test(t, func(t *testing.T) {
		w, random := testenv.NewWorld(t, true), rand.New(rand.NewPCG(1, 2))
		w.Proxy.Latency(time.Millisecond)
		var lockers []*lock.Locker
		for range l.processes {
			lockers = append(lockers, w.Locker(t))
		}
		var mu sync.Mutex // guards results
		var requests sync.WaitGroup
		for i := range 1200 {
			mean, d := handlerWork, handlerWork
			if l.uneven {
				mean, d = handlerWork/2, time.Duration(random.Int64N(int64(handlerWork)))
			}
			time.Sleep(time.Duration(random.ExpFloat64() * float64(mean) / l.factor))
			locker, timeout := lockers[random.IntN(len(lockers))], l.deadlines[i%len(l.deadlines)]
			requests.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				var stopped error
				err := handler(ctx, nil, locker, func(ctx context.Context) error {
					stopped = workFor(ctx, d)
					return stopped
				})
				mu.Lock()
				defer mu.Unlock()
				r := results[timeout]
				if err == nil && ctx.Err() == nil {
					r.inTime++
				} else if stopped != nil {
					r.interrupted++
				}
				results[timeout] = r
			})
		}
		requests.Wait()
	})
	return results
}

// The requests last for 20 s, so at most about 400 can complete.
func TestSameShortMaxWaitServesShortAndLongDeadlines(t *testing.T) {
	mixed := load{processes: 1, factor: 3, deadlines: []time.Duration{shortDeadline, longDeadline}}
	withoutMaxWait := func(ctx context.Context, _ *redis.Client, locker *lock.Locker, work sqlservice.Work) error {
		return locker.Do(ctx, "n", work)
	}
	require.Less(t, mixed.serve(t, withoutMaxWait)[shortDeadline].inTime, 20)

	results := mixed.serve(t, recipeHandler)
	for _, timeout := range mixed.deadlines {
		require.Greater(t, results[timeout].inTime, 150, timeout)
		require.Zero(t, results[timeout].interrupted, timeout)
	}
}

// A deadline lets a Locker serve first the requests that can still finish. The short wait must do as well.
func TestOverloadedHandlerServesAsManyAsWithDeadline(t *testing.T) {
	const delayed = 110 * time.Millisecond // such a request has no time for both the longest wait and the work
	for _, l := range []load{
		{processes: 1, factor: 1.5, deadlines: []time.Duration{shortDeadline}},
		{processes: 4, factor: 1.5, deadlines: []time.Duration{shortDeadline}, uneven: true},
		{processes: 1, factor: 5, deadlines: []time.Duration{delayed}, uneven: true},
		{processes: 4, factor: 5, deadlines: []time.Duration{delayed}},
	} {
		got, control := l.serve(t, recipeHandler)[l.deadlines[0]], l.serve(t, sqlservice.HandlerWithDeadline)[l.deadlines[0]]
		require.Greater(t, control.inTime, 200, l)
		require.GreaterOrEqual(t, got.inTime, control.inTime*97/100, l)
		require.Zero(t, got.interrupted, l)
	}
}

// WithMaxWait alone would let the first attempt finish, however late.
func TestHandlerStartsNoWorkAfterDeadline(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		locker := w.Locker(t)
		require.NoError(t, recipeHandler(t.Context(), nil, locker, succeed))
		w.Proxy.Latency(2 * shortDeadline)
		ctx, cancel := context.WithTimeout(t.Context(), shortDeadline)
		defer cancel()
		began := time.Now()
		require.ErrorIs(t, recipeHandler(ctx, nil, locker, func(context.Context) error {
			t.Error("the work has started")
			return nil
		}), lock.ErrUnknown)
		require.InDelta(t, shortDeadline, time.Since(began), float64(20*time.Millisecond))
	})
}

func TestUrgentCallOnOwnLockerPassesBacklog(t *testing.T) {
	const backlog = 200
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		background := w.Locker(t)
		var jobs sync.WaitGroup
		defer jobs.Wait()
		for range backlog {
			jobs.Go(func() { _ = background.Do(t.Context(), "n", work) }) // only a load
		}
		synctest.Wait()
		limit := lock.WithMaxWait(10*handlerWork + handlerWork/2) // ends during a hold, when the lock is not free
		require.ErrorIs(t, background.With(limit).Do(t.Context(), "n", succeed), lock.ErrHeld)
		require.NoError(t, w.Locker(t, limit).Do(t.Context(), "n", succeed))
	})
}

func TestJobsTakeSeveralPermitsUnderPlainLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		plain, four := w.Locker(t), semaphore.New(w.Client, 4, lock.WithMaxWait(time.Minute))
		defer testenv.Settle(t, four)
		results := make(chan error)
		for range 6 {
			go func() {
				var permits lock.Locks
				err := plain.Do(t.Context(), "n", func(ctx context.Context) error {
					for range 2 {
						permit, err := four.Acquire(ctx, "n")
						if err != nil {
							return err
						}
						permits = append(permits, permit)
						time.Sleep(time.Millisecond) // without the plain lock, other jobs would get in here
					}
					return nil
				})
				if err == nil {
					err = work(permits.Context())
				}
				results <- errors.Join(err, permits.Release(t.Context()))
			}()
		}
		for range 6 {
			require.NoError(t, <-results)
		}
	})
}
