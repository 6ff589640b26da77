package coordinator_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/testenv"
)

// Each wait leaves the wait queue twice: when it becomes late, and when it ends. An
// entry that is still there at the release would get the lock.
func TestRollbacksKeepUpWithExpiredWaits(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		holder, waiter := w.Direct(t), w.Locker(t)
		w.Proxy.Latency(15 * ms)
		var refused atomic.Int64
		var all sync.WaitGroup
		for i := 0; w.Elapsed() < 3*time.Second; i++ {
			name := strconv.Itoa(i)
			lk := testenv.Acquire(t, holder, name)
			all.Go(func() {
				assert.ErrorIs(t, waiter.Do(timeout(t, time.Second), name, workFor(0)), lock.ErrHeld)
				time.Sleep(300 * ms)
				assert.NoError(t, lk.Release(t.Context()))
				if holder.TryDo(t.Context(), name, workFor(0)) != nil {
					refused.Add(1)
				}
			})
			time.Sleep(time.Second / 350)
		}
		all.Wait()
		require.Zero(t, refused.Load())
	})
}

// A stalledStore leaves every acquire in doubt, and holds up the deletes until resume is closed.
type stalledStore struct {
	lock.Store
	deletes atomic.Int64
	resume  chan struct{}
}

func (*stalledStore) Acquire(context.Context, driver.AcquireRequest) (driver.AcquireReply, error) {
	return driver.AcquireReply{}, driver.ErrUnknown
}

func (s *stalledStore) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	s.deletes.Add(1)
	<-s.resume
	return driver.ReleaseReply{}, nil
}

func TestSixteenRollbacksRunAtOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &stalledStore{Store: lock.NewStore(w.Client), resume: make(chan struct{})}
		l := lock.NewWithStore(s)
		defer testenv.Settle(t, l)
		defer close(s.resume)
		for i := range 17 {
			require.ErrorIs(t, l.TryDo(t.Context(), strconv.Itoa(i), workFor(0)), lock.ErrUnknown)
			synctest.Wait()
			require.EqualValues(t, min(i+1, 16), s.deletes.Load())
		}
	})
}

// The waiter is cancelled while the reply that grants it the lock is on its way.
func TestWaitReturnsAfterLateGrantToQueuedWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		l := w.Locker(t)
		waiter := testenv.Wait(t, l, "n")
		time.Sleep(3 * time.Second) // its grant now needs a confirmation
		w.Client.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
			err := send()
			if testenv.IsScript("enter", cmd.Args()) {
				waiter.Cancel()
			}
			return err
		}))
		testenv.Release(t, lk)
		require.Nil(t, <-waiter.Result)
		require.NoError(t, l.Wait(timeout(t, 100*ms)))
		require.Empty(t, w.Mini.Keys())
	})
}
