package semaphore_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// countdown is a context that cancels itself at the nth call of Err.
type countdown struct {
	context.Context
	cancel context.CancelFunc
	n      int64
	calls  atomic.Int64
}

func (c *countdown) Err() error {
	if c.calls.Add(1) == c.n {
		c.cancel()
	}
	return c.Context.Err()
}

// While the queue head's command is in flight, other callers send their
// own. Their context can end between any two checks.
func TestAcquireReportsCancellationAtEveryCheck(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := semaphore.New(w.Client, 2)
		first, second := testenv.Acquire(t, l, "x"), testenv.Acquire(t, l, "x")
		w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.DelayRequest(900*time.Millisecond)).Times(1)
		head := testenv.Wait(t, l, "x")
		for n := range int64(30) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			_, err := l.Acquire(&countdown{Context: ctx, cancel: cancel, n: n}, "x")
			require.ErrorIs(t, err, ctx.Err(), "check %d", n)
			cancel()
		}
		testenv.Release(t, first)
		testenv.Release(t, second)
		testenv.Release(t, head.Lock(t))
		testenv.Settle(t, l)
	})
}
