package coordinator_test

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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

// A holder releases, and its standby is cancelled at each moment of the grant that follows.
// The standby has waited for so long that its grant needs a confirmation.
func TestWaitReturnsWheneverStandbyIsCancelled(t *testing.T) {
	for _, kind := range lockKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			for i := range 2 * 8 { // two kinds of client, and eight halves of a round trip
				synctest.Test(t, func(t *testing.T) {
					c := load{kind: kind, roundTrip: 4 * ms}
					connect := c.servers(t)
					holder, _ := newProcess(t, kind, connect(true))
					standby, l := newProcess(t, kind, connect(i%2 == 0))
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					var standing sync.WaitGroup
					require.NoError(t, holder(t.Context(), 1, func(context.Context) error {
						standing.Go(func() { _ = standby(ctx, 2, workFor(0)) })
						time.Sleep(3 * time.Second)
						time.AfterFunc(ms+time.Duration(i/2)*2*ms, cancel)
						return nil
					}))
					standing.Wait()
					assert.NoError(t, l.Wait(timeout(t, time.Second)), "case %d", i)
				})
			}
		})
	}
}
