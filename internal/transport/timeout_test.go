package transport_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/internal/transport"
)

// orderHook appends its id to order for each command.
type orderHook struct {
	mu    sync.Mutex
	order *[]int
	id    int
}

func (c *orderHook) DialHook(next redis.DialHook) redis.DialHook { return next }
func (c *orderHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		c.mu.Lock()
		*c.order = append(*c.order, c.id)
		c.mu.Unlock()
		return next(ctx, cmd)
	}
}
func (c *orderHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// Hooks run once each and in order, including those added after New.
func TestProcessRunsAllHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := redistest.MiniClient(t, redistest.Mini(t))
		c := transport.New(rdb)
		var order, want []int
		for id := range 5 {
			require.NoError(t, c.Process(context.Background(), ping(), 0))
			require.Equal(t, want, order)
			order = nil
			rdb.AddHook(&orderHook{order: &order, id: id})
			want = append(want, id)
		}
	})
}

// A context that can't end is bounded by the limit, also on a default client.
func TestProcessLimitsBackgroundContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the dial finish
		p := redistest.ProxyMini(t, redistest.Mini(t))
		rdb := p.Client(t)
		c := transport.New(rdb)
		require.NoError(t, c.Process(context.Background(), ping(), 0))
		p.Silence()
		for limit, want := range map[time.Duration]time.Duration{
			0: sched.Timeout, time.Second / 2: time.Second / 2,
		} {
			start := time.Now()
			err := c.Process(context.Background(), ping(), limit)
			require.Equal(t, transport.Unknown, transport.ClassOf(err))
			require.InDelta(t, want, time.Since(start), float64(sched.Timeout/20))
		}
		require.False(t, rdb.Options().ContextTimeoutEnabled, "the caller's client is as it was")
	})
}

func ping() *transport.Message {
	return &transport.Message{Cmder: redis.NewCmd(context.Background(), "ping")}
}

// The race detector checks that concurrent handshakes share no options.
func TestPipelineConnectsConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := transport.New(redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
			o.MaintNotificationsConfig = nil // the default, which a failed handshake overwrites
		}))
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for _, err := range c.Pipeline(context.Background(), []*transport.Message{ping(), ping()}) {
					require.NoError(t, err)
				}
			})
		}
		wg.Wait()
	})
}

// noDeadlineConn rejects deadlines, as an SSH tunnel does.
type noDeadlineConn struct{ net.Conn }

var errNoDeadline = errors.New("deadline not supported")

func (noDeadlineConn) SetDeadline(time.Time) error      { return errNoDeadline }
func (noDeadlineConn) SetReadDeadline(time.Time) error  { return errNoDeadline }
func (noDeadlineConn) SetWriteDeadline(time.Time) error { return errNoDeadline }

func TestProcessOnConnWithoutDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
			o.ReadTimeout, o.WriteTimeout = -2, -2
			dial := o.Dialer
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				return noDeadlineConn{conn}, err
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, route := range []transport.Route{transport.Pooled, transport.Probed} {
			m := ping()
			m.Route = route
			c := transport.New(rdb)
			require.NoError(t, c.Process(ctx, m, 0))
			require.NoError(t, c.Wait(ctx))
		}
	})
}

func TestProcessWithSlowCredentialsProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the provider return
		var delay time.Duration
		rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
			o.CredentialsProvider = func() (string, string) { time.Sleep(delay); return "", "" }
			o.MinIdleConns, o.PoolFIFO = 2, true // idle, but not authenticated until their first use
		})
		synctest.Wait()
		c := transport.New(rdb)
		require.NoError(t, c.Process(t.Context(), ping(), 0)) // the next may run inline
		delay = 3 * time.Second
		ctx := testenv.CancelAfter(t, 100*time.Millisecond, nil)
		start := time.Now()
		require.Error(t, c.Process(ctx, ping(), 0))
		require.Less(t, time.Since(start), 200*time.Millisecond)
	})
}

// statefulHook counts PINGs twice: in the hook, and in the function it returns.
type statefulHook struct {
	orderHook
	total     int
	inWrapper int
	panics    bool // ProcessHook itself panics
}

func (h *statefulHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	if h.panics {
		panic("rebuilt")
	}
	n := 0
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() == "ping" {
			n++
			h.total, h.inWrapper = h.total+1, n
		}
		return next(ctx, cmd)
	}
}

// Each clone rebuilds the hook chain. State in the hook survives that; state in
// its wrapper function needs ContextTimeoutEnabled, as documented.
func TestProcessWithStatefulHook(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		hook := new(statefulHook)
		w.Client.AddHook(hook)
		c := transport.New(w.Client)
		for range 5 {
			require.NoError(t, c.Process(t.Context(), ping(), 0))
		}
		require.Equal(t, 5, hook.total)
		if w.Inline {
			require.Equal(t, 5, hook.inWrapper)
			return
		}
		require.Equal(t, 1, hook.inWrapper)
		hook.panics = true
		value, _ := errwrap.Panicked(c.Process(t.Context(), ping(), 0))
		require.Equal(t, "rebuilt", value)
	})
}

// No single read times out here, but together they exceed the limit.
func TestProcessLimitCoversHandshake(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(sched.Timeout * 9 / 10)
		c := transport.New(w.Client)
		send := func() error { return c.Process(t.Context(), message(t.Context(), "get", "k"), sched.Timeout) }
		require.Equal(t, transport.Retryable, transport.ClassOf(send()))
		require.LessOrEqual(t, w.Elapsed(), sched.Timeout)

		time.Sleep(5 * time.Second)
		require.ErrorIs(t, send(), transport.ErrNil)
		require.Equal(t, 1, w.Proxy.Connections(), "the handshake outlived its caller")
	})
}

// A clone's timeout restarts for each read, so it does not bound a handshake.
func TestProcessInlineLimitCoversHandshake(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		c := transport.New(w.Client)
		require.ErrorIs(t, get(t.Context(), c), transport.ErrNil)
		busy := w.Client.Conn() // takes the only connection
		defer busy.Close()
		require.NoError(t, busy.Ping(t.Context()).Err())
		w.Proxy.Latency(sched.Timeout * 9 / 10)
		err := c.Process(t.Context(), message(t.Context(), "get", "k"), sched.Timeout)
		require.Equal(t, transport.Retryable, transport.ClassOf(err))
		require.LessOrEqual(t, w.Elapsed(), sched.Timeout)
	})
}

func TestProcessDefaultLimitCountsFromWrite(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const handshake = 2500 * time.Millisecond
		w.Proxy.On(redistest.Cmd("HELLO"), redistest.DelayReply(handshake))
		w.Proxy.On(redistest.Cmd("GET"), redistest.SwallowReply())
		require.Equal(t, transport.Unknown, transport.ClassOf(get(t.Context(), transport.New(w.Client))))
		require.Equal(t, handshake+sched.Timeout, w.Elapsed())
	})
}

func TestProcessDoesNotWaitForHandshakeOfSilentServer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		c := transport.New(w.Client)
		require.ErrorIs(t, get(t.Context(), c), transport.ErrNil)
		frozen := w.Proxy.On(func([]string) bool { return true }, redistest.HoldRequest())
		for range 10 {
			start := time.Now()
			require.NotEqual(t, transport.Done, transport.ClassOf(get(t.Context(), c)))
			require.LessOrEqual(t, time.Since(start), sched.Timeout)
		}
		frozen.Off()
		w.Proxy.Cut()
		_ = w.Client.Ping(t.Context()) // discards the closed connections

		time.Sleep(time.Hour)
		w.Proxy.Latency(sched.Timeout * 9 / 10)
		require.ErrorIs(t, get(t.Context(), c), transport.ErrNil, "the silence is long past")
	})
}

func TestProcessOnSentinelClient(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t)
	rdb := sentinel.Client(t)
	c := transport.New(rdb)
	var seen atomic.Int64
	rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if cmd.Name() == "set" {
			seen.Add(1)
		}
		return send()
	}))
	for range 3 {
		require.NoError(t, c.Process(context.Background(), put("k", "old"), 0))
	}
	require.EqualValues(t, 3, seen.Load())

	sentinel.Failover(t)
	fresh := sentinel.Client(t)
	require.Eventually(t, func() bool {
		return c.Process(context.Background(), put("k", "new"), 0) == nil &&
			fresh.Get(t.Context(), "k").Val() == "new"
	}, 30*time.Second, 50*time.Millisecond, "clones follow the failover")
}

func TestProcessEachUsesOnePipeline(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		b := transport.NewBatcher(transport.New(w.Client))
		send := func(timeout time.Duration) []error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return b.ProcessEach(ctx, []*transport.Message{put("a", "1"), put("b", "1")})
		}
		require.Equal(t, []error{nil, nil}, send(time.Hour), "on a new connection")
		const rtt = 10 * time.Millisecond
		w.Proxy.Latency(rtt)
		for _, timeout := range []time.Duration{10 * rtt, time.Hour} {
			start := time.Now()
			require.Equal(t, []error{nil, nil}, send(timeout))
			require.Equal(t, rtt, time.Since(start))
		}
		w.Proxy.HalfOpen()
		start := time.Now()
		require.Equal(t, transport.Unknown, transport.ClassOf(send(10 * rtt)[1]))
		require.LessOrEqual(t, time.Since(start), 12*rtt)
	})
}
