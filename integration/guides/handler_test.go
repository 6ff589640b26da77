package guides

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/semaphore"
)

// These tests follow "In a request handler" in docs/recipes.md, and "Semaphores" in docs/kinds.md.

const (
	shortDeadline, longDeadline = 150 * time.Millisecond, 2 * time.Second
	handlerWait, handlerWork    = 80 * time.Millisecond, 50 * time.Millisecond
)

func work(ctx context.Context) error {
	select {
	case <-time.After(handlerWork):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

type served struct{ completed, interrupted int }

// overload sends requests at three times a name's capacity for 20 s, so that at most
// about 400 can complete. They alternate between the two deadlines.
func overload(t *testing.T, maxWait time.Duration) map[time.Duration]served {
	t.Helper()
	locker := lock.NewWithStore(locktest.New(t), lock.WithMaxWait(maxWait))
	random, results := rand.New(rand.NewPCG(1, 2)), map[time.Duration]served{}
	var mu sync.Mutex // guards results
	var requests sync.WaitGroup
	for i := range 1200 {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(handlerWork) / 3))
		timeout := []time.Duration{shortDeadline, longDeadline}[i%2]
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_ = locker.Do(ctx, "n", func(ctx context.Context) error { // only calls that ran are counted
				err := work(ctx)
				mu.Lock()
				defer mu.Unlock()
				r := results[timeout]
				if err == nil {
					r.completed++
				} else {
					r.interrupted++
				}
				results[timeout] = r
				return err
			})
		})
	}
	requests.Wait()
	return results
}

func TestSameShortMaxWaitServesShortAndLongDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.Less(t, overload(t, 0)[shortDeadline].completed, 20, "without WithMaxWait")

		results := overload(t, handlerWait)
		for _, timeout := range []time.Duration{shortDeadline, longDeadline} {
			require.Greater(t, results[timeout].completed, 150, timeout)
			require.Zero(t, results[timeout].interrupted, timeout)
		}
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
