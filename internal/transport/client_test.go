package transport_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/internal/transport"
)

func get(ctx context.Context, c *transport.Client) error {
	return c.Process(ctx, message(ctx, "get", "k"), 0)
}

// message returns a command whose last argument is the write marker.
func message(ctx context.Context, args ...any) *transport.Message {
	m := new(transport.Message)
	last := len(args) - 1
	m.Cmder = redis.NewCmd(ctx, append(args[:last:last], m.Marker(fmt.Sprint(args[last])))...)
	return m
}

func TestProcessSendsAtMostOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		p := redistest.ProxyMini(t, m)
		c := transport.New(p.Client(t))
		p.On(redistest.Any(), redistest.DropReply())
		err := get(context.Background(), c)
		require.Equal(t, transport.Unknown, transport.ClassOf(err))
		err = c.Pipeline(t.Context(), []*transport.Message{message(t.Context(), "get", "p")})[0]
		require.Equal(t, transport.Unknown, transport.ClassOf(err))
		require.Equal(t, 1, p.Count(redistest.Arg("k")))
		require.Equal(t, 1, p.Count(redistest.Arg("p")))
	})
}

// goroutineHook records which goroutine ran the last command.
type goroutineHook struct{ last []byte }

func (w *goroutineHook) DialHook(next redis.DialHook) redis.DialHook { return next }
func (w *goroutineHook) ProcessPipelineHook(
	next redis.ProcessPipelineHook,
) redis.ProcessPipelineHook {
	return next
}

func (w *goroutineHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		w.last = goroutine()
		return next(ctx, cmd)
	}
}

// goroutine returns the ID of the current goroutine.
func goroutine() []byte {
	stack := make([]byte, 64)
	stack = stack[:runtime.Stack(stack, false)]
	return bytes.Join(bytes.Fields(stack)[:2], nil)
}

// embeddingClient is a wrapper, so it is never cloned.
type embeddingClient struct{ *redis.Client }

func TestProcessInlineOrOnWorker(t *testing.T) { synctest.Test(t, processInlineOrOnWorker) }

func processInlineOrOnWorker(t *testing.T) {
	cancellable, cancel := context.WithCancel(t.Context())
	defer cancel()
	near, cancel := context.WithTimeout(t.Context(), 2*sched.Timeout-time.Millisecond)
	defer cancel()
	for _, c := range []struct {
		inline, wrapped bool
		ctx             context.Context
		stays           bool
	}{
		{true, false, cancellable, true}, {false, false, cancellable, true}, {false, false, context.Background(), true},
		{true, true, cancellable, true}, {false, true, cancellable, false}, {false, true, context.Background(), false},
		{true, false, near, true}, {false, false, near, false},
	} {
		m := redistest.Mini(t)
		rdb := redistest.MiniClient(t, m, func(o *redis.Options) { o.ContextTimeoutEnabled = c.inline })
		require.NoError(t, rdb.Ping(t.Context()).Err()) // leaves an idle connection
		w := &goroutineHook{}
		rdb.AddHook(w)
		client := redis.UniversalClient(rdb)
		if c.wrapped {
			client = &embeddingClient{rdb}
		}
		sender := transport.New(client)
		require.ErrorIs(t, get(c.ctx, sender), transport.ErrNil)
		require.NotEqual(t, goroutine(), w.last, "the first command may have to connect")
		require.ErrorIs(t, get(c.ctx, sender), transport.ErrNil)
		require.Equal(t, c.stays, bytes.Equal(w.last, goroutine()), "%+v", c)
	}
}

func TestProcessTimesOut(t *testing.T) {
	for _, inline := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := redistest.Mini(t)
			p := redistest.ProxyMini(t, m)
			c := transport.New(p.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline }))
			require.ErrorIs(t, get(t.Context(), c), transport.ErrNil) // the connection is made
			p.Silence()

			ctx, cancel := context.WithCancel(t.Context())
			start := time.Now()
			err := get(ctx, c)
			cancel()
			require.Equal(t, transport.Unknown, transport.ClassOf(err))
			require.NotErrorIs(t, err, context.Canceled)
			require.LessOrEqual(t, time.Since(start), sched.Timeout, "no command takes longer")
			require.Greater(t, time.Since(start), sched.Timeout*9/10)

			p.Cut()
			p.Heal()
			require.Eventually(t, func() bool {
				return errors.Is(get(t.Context(), c), transport.ErrNil)
			}, time.Minute, time.Second)
			p.Silence()
			ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
			start = time.Now()
			err = get(ctx, c)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, transport.Unknown, transport.ClassOf(err))
			require.LessOrEqual(t, time.Since(start), 120*time.Millisecond)
			p.Cut()
			p.Heal()
		})
	}
}

func TestProcessWithEndedContext(t *testing.T) {
	m := redistest.Mini(t)
	p := redistest.ProxyMini(t, m)
	why := errors.New("why")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(why)
	err := get(ctx, transport.New(p.Client(t)))
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, why)
	require.Equal(t, transport.Retryable, transport.ClassOf(err))
	require.Zero(t, p.Count(redistest.Any()))
}

// The message distinguishes an unreachable server from a held lock.
func TestProcessReportsNotSent(t *testing.T) {
	for _, inline := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the dial finish
			p := redistest.ProxyMini(t, redistest.Mini(t))
			c := transport.New(p.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline }))
			p.Silence() // also in the handshake
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			err := get(ctx, c)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "not sent to Redis in time")
			require.ErrorContains(t, get(context.Background(), c), "not sent to Redis within 1s")
		})
	}
}

// A renewal has no limit of its own, so its error names the time that it has waited.
func TestPipelineReportsTimeoutOfClient(t *testing.T) {
	for sent, want := range map[bool]string{false: "not sent to Redis within 2s", true: "no reply within 2s"} {
		synctest.Test(t, func(t *testing.T) {
			rdb := redistest.ProxyMini(t, redistest.Mini(t)).Client(t)
			require.NoError(t, rdb.Ping(t.Context()).Err())
			rdb.AddHook(testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
				if sent {
					_ = send()
				}
				time.Sleep(2 * time.Second)
				return context.DeadlineExceeded // as from a Dialer with a Timeout
			}))
			errs := transport.New(rdb).Pipeline(t.Context(), []*transport.Message{message(t.Context(), "get", "k")})
			require.EqualError(t, errs[0], want)
		})
	}
}

func TestProcessAcceptsReplyWithinGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		p := redistest.ProxyMini(t, m)
		p.On(redistest.Any(), redistest.DelayReply(110*time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, get(ctx, transport.New(&embeddingClient{p.Client(t)})), transport.ErrNil)
	})
}

func TestNewRejectsUnsupportedClients(t *testing.T) {
	ring := redis.NewRing(&redis.RingOptions{})
	defer ring.Close()
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer rdb.Close()
	auto, err := rdb.AutoPipeline()
	require.NoError(t, err)
	defer auto.Close()
	for _, c := range []redis.UniversalClient{nil, (*redis.Client)(nil), (*redis.ClusterClient)(nil), ring, auto} {
		require.Panics(t, func() { transport.New(c) }, "%T", c)
	}
	require.NotPanics(t, func() { transport.New(rdb) })
}

func TestProcessTimesOutWithoutSocketDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		p := redistest.ProxyMini(t, m)
		c := transport.New(p.Client(t, func(o *redis.Options) {
			o.ContextTimeoutEnabled = true
			o.ReadTimeout = -2 // no socket deadlines at all
		}))
		require.ErrorIs(t, get(t.Context(), c), transport.ErrNil)
		p.On(redistest.Any(), redistest.DelayReply(time.Minute))
		start := time.Now()
		require.Equal(t, transport.Unknown, transport.ClassOf(get(t.Context(), c)))
		require.LessOrEqual(t, time.Since(start), sched.Timeout)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		start = time.Now()
		require.ErrorIs(t, get(ctx, c), context.DeadlineExceeded)
		require.LessOrEqual(t, time.Since(start), 120*time.Millisecond)
		p.Cut()
	})
}

// fakeCluster counts reloads of the slot map.
type fakeCluster struct {
	*redis.Client
	n atomic.Int64
}

func (r *fakeCluster) ReloadState(context.Context) { r.n.Add(1) }

func TestProcessRefreshesTopologyAfterTimeout(t *testing.T) {
	for _, inline := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(10 * time.Second) })
			p := redistest.ProxyMini(t, redistest.Mini(t))
			r := &fakeCluster{Client: p.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })}
			c := transport.New(r)
			p.Silence()
			for range 5 {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				_ = get(ctx, c)
				_ = c.Pipeline(ctx, []*transport.Message{message(ctx, "get", "k")})
				cancel()
			}
			p.Heal()
			require.NotZero(t, r.n.Load())
		})
	}
}

// A renewal has no time limit, so on a silent machine it does not fail.
func TestPipelineRefreshesTopologyWhileWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := redistest.ProxyMini(t, redistest.Mini(t))
		r := &fakeCluster{Client: p.Client(t)}
		p.On(redistest.Any(), redistest.DelayReply(2*sched.Timeout))
		c, ctx := transport.New(r), t.Context()
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() { _ = c.Pipeline(ctx, []*transport.Message{message(ctx, "get", "k")}) })
		}
		all.Wait()
		require.EqualValues(t, 1, r.n.Load(), "once for all")
	})
}
