package main

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// backlog has three messages for each outbox, and records their deliveries.
type backlog struct {
	mu   sync.Mutex
	sent map[string][]int
}

// through returns a function that delivers the next message with send. Calls
// that overlap on one outbox deliver the same message.
func (b *backlog) through(send deliverFunc) deliverFunc {
	return func(ctx context.Context, outbox string) error {
		b.mu.Lock()
		next := len(b.sent[outbox])
		b.mu.Unlock()
		if next >= 3 {
			return nil
		}
		if err := send(ctx, outbox); err != nil {
			return err
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		b.sent[outbox] = append(b.sent[outbox], next)
		return nil
	}
}

// requireDelivery runs three workers for d, and requires that they deliver each
// message once.
func requireDelivery(t *testing.T, w *testenv.World, d time.Duration, send deliverFunc) {
	t.Helper()
	ctx, b := testenv.CancelAfter(t, d, nil), backlog{sent: map[string][]int{}}
	var all sync.WaitGroup
	for range 3 {
		locker := lock.New(w.Proxy.Client(t))
		all.Go(func() { run(ctx, locker, b.through(send)) })
	}
	all.Wait()
	for _, outbox := range outboxes {
		require.Equal(t, []int{0, 1, 2}, b.sent[outbox], outbox)
	}
}

func TestReplicasDeliverEachMessageOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		requireDelivery(t, w, 15*time.Second, deliver)
	})
}

func TestFailedBatchIsRetried(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		requireDelivery(t, w, batchTimeout+15*time.Second, func(ctx context.Context, outbox string) error {
			switch {
			case w.Elapsed() < time.Second:
				return errors.New("the recipient is down")
			case w.Elapsed() < 2*time.Second: // the recipient hangs
				<-ctx.Done()
			}
			return deliver(ctx, outbox)
		})
	})
}

func TestLostLockStopsBatchUntilRedisReturns(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		time.AfterFunc(time.Second, w.Proxy.RefuseAll)
		time.AfterFunc(15*time.Second, w.Proxy.Heal)
		requireDelivery(t, w, 30*time.Second, func(ctx context.Context, outbox string) error {
			if w.Elapsed() < 15*time.Second {
				<-ctx.Done()
				assert.ErrorIs(t, context.Cause(ctx), lock.ErrLost)
			}
			return deliver(ctx, outbox)
		})
	})
}

func TestOutageIsNotTakenForAnotherWorker(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "outbox:orders"))
		require.NoError(t, serve(t.Context(), w.Locker(t), "orders", deliver))
		w.Proxy.RefuseAll()
		require.Error(t, serve(t.Context(), w.Locker(t), "orders", deliver))
	})
}

func TestShutdownFinishesOnlyCurrentBatch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		b := backlog{sent: map[string][]int{}}
		run(testenv.CancelAfter(t, 500*time.Millisecond, nil), w.Locker(t), b.through(deliver))
		require.Equal(t, map[string][]int{"orders": {0}}, b.sent)
		require.Empty(t, w.Mini.Keys())
	})
}
