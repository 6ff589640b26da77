package lease_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestDeadlineCountsFromAcquireSend(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			testenv.Release(t, testenv.Acquire(t, w.Locker(t, opts...), "n")) // now the server knows the scripts
			w.Proxy.On(redistest.Any(), redistest.DelayReply(900*time.Millisecond)).Times(1)
			start := time.Now()
			lk := testenv.Acquire(t, w.Locker(t, opts...), "n")
			require.Equal(t, 900*time.Millisecond, time.Since(start))
			require.Equal(t, start.Add(testenv.Validity(testenv.TTL)), lk.Deadline())
			testenv.Release(t, lk)
		}
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), time.Second))
		w.Proxy.On(redistest.Any(), redistest.DelayReply(900*time.Millisecond)).Times(1)
		sent := time.Now()
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.Equal(t, 900*time.Millisecond, time.Since(sent))
		timeToStop := testenv.TimeToStop(testenv.TTL)
		whole := lease.WithDrift(time.Minute + timeToStop)
		require.Equal(t, sent.Add(whole-testenv.Drift(whole)-timeToStop), lk.Deadline())
		require.False(t, lk.Deadline().Before(sent.Add(time.Minute)), "the lease is trusted for the requested TTL")
		testenv.Release(t, lk)
	})
}

func TestDeadlineCountsFromRenewalSend(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		time.Sleep(testenv.TTL) // the server knows the script by now
		renewal := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldReply()).Times(1)
		<-renewal.Hit(1)
		sent := time.Now()
		time.Sleep(900 * time.Millisecond)
		synctest.Wait()
		require.Less(t, lk.Deadline(), sent.Add(testenv.Validity(testenv.TTL)))
		renewal.Release()
		synctest.Wait()
		require.Equal(t, sent.Add(testenv.Validity(testenv.TTL)), lk.Deadline())
		testenv.Release(t, lk)
	})
}

func TestDeadlineAfterRetryPrecedesKeyExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
			w.Proxy.On(testenv.OtherScripts, redistest.DelayRequest(500*time.Millisecond)).Times(1)
			lk := testenv.Acquire(t, w.Locker(t, opts...), "n")
			require.GreaterOrEqual(t, w.Elapsed(), 500*time.Millisecond)
			require.Less(t, time.Until(lk.Deadline())+testenv.TimeToStop(testenv.TTL), w.Mini.TTL("lock:n"))
			testenv.Release(t, lk)
		}
	})
}

// Time spent before the command is written, such as dialling, does not shorten
// the lease.
func TestDeadlineCountsFromCommandWrite(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rdb := w.Proxy.Client(t, func(o *redis.Options) {
			o.ContextTimeoutEnabled = w.Inline
			dial := o.Dialer
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				time.Sleep(500 * time.Millisecond)
				return dial(ctx, network, addr)
			}
		})
		l := lock.New(rdb)
		lk := testenv.Acquire(t, l, "n")
		require.Equal(t, 500*time.Millisecond+testenv.Validity(testenv.TTL), lk.Deadline().Sub(w.Start))
		testenv.Release(t, lk)
		testenv.Settle(t, l)
	})
}

func TestMaxHoldEndsLeaseOnTime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, hold := range []time.Duration{25 * time.Second, time.Hour, 11 * time.Second} {
			start := time.Now()
			err := w.Locker(t, lock.WithMaxHold(hold)).Do(t.Context(), "n", func(ctx context.Context) error {
				<-ctx.Done()
				end := hold - testenv.TimeToStop(testenv.TTL)
				require.LessOrEqual(t, time.Since(start), end)
				require.GreaterOrEqual(t, time.Since(start), end-testenv.Drift(testenv.TTL))
				cause := context.Cause(ctx)
				require.ErrorIs(t, cause, lock.ErrLost)
				require.NotErrorIs(t, cause, lock.ErrUnknown)
				require.ErrorContains(t, cause, "WithMaxHold")
				time.Sleep(hold - time.Since(start) + time.Millisecond)
				require.False(t, w.Mini.Exists("lock:n"))
				return nil
			})
			require.ErrorIs(t, err, lock.ErrLost)
		}
	})
}

func TestMaxHoldWithinTTLSkipsRenewal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, hold := range []time.Duration{testenv.TTL, time.Second} {
			l := w.Locker(t, lock.WithMaxHold(hold))
			lk := testenv.Acquire(t, l, "n")
			start := time.Now()
			n := w.Proxy.Count(redistest.Any())
			<-lk.Context().Done()
			require.Equal(t, testenv.Validity(testenv.TTL), time.Since(start))
			require.Equal(t, n, w.Proxy.Count(redistest.Any()))
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			testenv.Settle(t, l)
		}
	})
}
