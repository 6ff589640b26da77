package redistest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// fixture holds a client behind a proxy, and one that bypasses it.
type fixture struct {
	*testing.T
	proxy  *redistest.Proxy
	client *redis.Client
	direct *redis.Client
	ctx    context.Context
}

// replyTimeout suffices for a command on an open connection, even on a busy
// machine.
const replyTimeout = 300 * time.Millisecond

// noRetries makes a client expose each network fault, and use one connection
// until it breaks.
func noRetries(o *redis.Options) {
	o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = -1, 1, true
}

// inBubble runs a test on miniredis and in virtual time.
func inBubble(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		p := redistest.ProxyMini(t, m)
		client, direct := p.Client(t, noRetries), redistest.MiniClient(t, m, noRetries)
		test(&fixture{T: t, proxy: p, client: client, direct: direct, ctx: t.Context()})
	})
}

// onRedis runs a test on a real server and in real time.
func onRedis(t *testing.T, test func(f *fixture)) {
	t.Helper()
	s := redistest.Start(t, redistest.Redis7)
	p := redistest.ProxyTo(t, s.Addr())
	test(&fixture{T: t, proxy: p, client: p.Client(t, noRetries), direct: s.Client(t, noRetries), ctx: t.Context()})
}

func (f *fixture) set(key string) error { return f.client.Set(f.ctx, key, "v", 0).Err() }

func (f *fixture) exists(key string) bool {
	f.Helper()
	n, err := f.direct.Exists(f.ctx, key).Result()
	require.NoError(f, err)
	return n == 1
}

// awaitKey waits for a key to appear.
func (f *fixture) awaitKey(key string) {
	f.Helper()
	require.Eventually(f, func() bool { return f.exists(key) }, 10*time.Second, time.Millisecond)
}

// proxyTests run in both virtual and real time.
var proxyTests = []struct {
	name string
	test func(f *fixture)
}{
	{"DropReply runs the command and closes the connection", func(f *fixture) {
		r := f.proxy.On(redistest.Cmd("SET"), redistest.DropReply()).Times(1)
		assert.Error(f, f.set("k"))
		assert.Equal(f, 1, r.Hits())
		assert.True(f, f.exists("k"))
		assert.NoError(f, f.set("again"))
	}},
	{"SwallowReply leaves the connection silent", func(f *fixture) {
		require.NoError(f, f.set("warm"))
		r := f.proxy.On(redistest.Cmd("SET"), redistest.SwallowReply()).Times(1)
		ctx, stop := context.WithTimeout(f.ctx, replyTimeout)
		defer stop()
		assert.True(f, timedOut(f.client.Set(ctx, "k", "v", 0).Err()))
		r.Wait(f, 1)
		assert.True(f, f.exists("k"))
		assert.NoError(f, f.set("again"))
	}},
	{"Refuse keeps the command from the server", func(f *fixture) {
		r := f.proxy.On(redistest.Cmd("SET"), redistest.Refuse()).Times(1)
		assert.Error(f, f.set("k"))
		assert.Equal(f, 1, r.Hits())
		assert.False(f, f.exists("k"))
		assert.NoError(f, f.set("k"))
	}},
	{"ReplaceReply runs the command and keeps the connection", func(f *fixture) {
		f.proxy.On(redistest.Cmd("SET"), redistest.ReplaceReply("ERR upstream request timeout")).Times(1)
		assert.EqualError(f, f.set("k"), "ERR upstream request timeout")
		assert.True(f, f.exists("k"))
		assert.NoError(f, f.set("again"))
	}},
	{"ReplyError keeps the connection", func(f *fixture) {
		f.proxy.On(redistest.Cmd("SET"), redistest.ReplyError("OOM command not allowed")).Times(1)
		assert.ErrorContains(f, f.set("k"), "OOM")
		assert.False(f, f.exists("k"))
		assert.NoError(f, f.set("k"))
		assert.Equal(f, 1, f.proxy.Count(redistest.Cmd("HELLO")))
	}},
	{"HoldRequest delivers after the client closes", func(f *fixture) {
		require.NoError(f, f.set("warm"))
		r := f.proxy.On(redistest.Cmd("SET"), redistest.HoldRequest()).Times(1)
		ctx, stop := context.WithTimeout(f.ctx, replyTimeout)
		defer stop()
		assert.True(f, timedOut(f.client.Set(ctx, "k", "v", 0).Err()))
		r.Wait(f, 1)
		require.NoError(f, f.client.Close())
		assert.False(f, f.exists("k"))
		r.Release()
		f.awaitKey("k")
	}},
	{"DelayRequest delivers after the client closes", func(f *fixture) {
		require.NoError(f, f.set("warm"))
		f.proxy.On(redistest.Cmd("SET"), redistest.DelayRequest(5*replyTimeout)).Times(1)
		ctx, stop := context.WithTimeout(f.ctx, replyTimeout)
		defer stop()
		assert.True(f, timedOut(f.client.Set(ctx, "k", "v", 0).Err()))
		require.NoError(f, f.client.Close())
		assert.False(f, f.exists("k"))
		f.awaitKey("k")
	}},
	{"HoldReply delivers on Release", func(f *fixture) {
		r := f.proxy.On(redistest.Cmd("SET"), redistest.HoldReply()).Times(1)
		done := make(chan error, 1)
		go func() { done <- f.set("k") }()
		r.Wait(f, 1)
		assert.True(f, f.exists("k"))
		assert.Empty(f, done)
		r.Release()
		assert.NoError(f, <-done)
	}},
	{"Skip counts within a pipeline", func(f *fixture) {
		f.proxy.On(redistest.Cmd("SET"), redistest.ReplyError("OOM no")).Skip(2).Times(1)
		cmds, _ := f.pipeline(5)
		for i, cmd := range cmds {
			assert.Equal(f, i != 2, cmd.Err() == nil, "command %d: %v", i, cmd.Err())
			assert.Equal(f, i != 2, f.exists(fmt.Sprint("k", i)))
		}
	}},
	{"DropReply drops the rest of a pipeline", func(f *fixture) {
		f.proxy.On(redistest.Cmd("SET"), redistest.DropReply()).Skip(2).Times(1)
		assert.Equal(f, "+OK\r\n+OK\r\n", f.rawPipeline(5))
		f.awaitKey("k4")
	}},
	{"Refuse cuts a pipeline at the command", func(f *fixture) {
		f.proxy.On(redistest.Cmd("SET"), redistest.Refuse()).Skip(2).Times(1)
		assert.Equal(f, "+OK\r\n+OK\r\n", f.rawPipeline(5))
		assert.True(f, f.exists("k1"))
		assert.False(f, f.exists("k2"))
		assert.False(f, f.exists("k3"))
	}},
	{"long pipeline", func(f *fixture) {
		_, err := f.pipeline(2000)
		require.NoError(f, err)
		assert.Equal(f, 2000, f.proxy.Count(redistest.Cmd("SET")))
	}},
	{"On applies rules in order", func(f *fixture) {
		watch := f.proxy.On(redistest.Any(), redistest.Watch())
		f.proxy.On(redistest.Arg("k"), redistest.ReplyError("ERR first")).Times(1)
		second := f.proxy.On(redistest.Any(), redistest.ReplyError("ERR second"))
		assert.ErrorContains(f, f.set("k"), "first")
		assert.ErrorContains(f, f.set("k"), "second")
		second.Off()
		assert.NoError(f, f.set("k"))
		assert.Equal(f, 3, watch.Hits())
	}},
	{"Silence blocks traffic until Heal", func(f *fixture) {
		require.NoError(f, f.set("warm"))
		f.proxy.Silence()
		ctx, stop := context.WithTimeout(f.ctx, replyTimeout)
		defer stop()
		assert.True(f, timedOut(f.client.Set(ctx, "late", "v", 0).Err()))
		ctx, stop = context.WithTimeout(f.ctx, replyTimeout)
		defer stop()
		assert.True(f, timedOut(f.client.Set(ctx, "never", "v", 0).Err()), "a new connection")
		assert.False(f, f.exists("late"))
		f.proxy.Heal()
		f.awaitKey("late")
		assert.NoError(f, f.set("after"))
		assert.False(f, f.exists("never"))
	}},
	{"Cut drops traffic blocked by Silence", func(f *fixture) {
		require.NoError(f, f.set("warm"))
		f.proxy.Silence()
		ctx, stop := context.WithTimeout(f.ctx, replyTimeout)
		defer stop()
		assert.Error(f, f.client.Set(ctx, "lost", "v", 0).Err())
		f.proxy.Cut()
		f.proxy.Heal()
		assert.NoError(f, f.set("after"))
		assert.False(f, f.exists("lost"))
	}},
	{"RefuseAll cuts connections and fails dials", func(f *fixture) {
		require.NoError(f, f.set("warm"))
		f.proxy.RefuseAll()
		assert.Error(f, f.set("k"), "the existing connection")
		var op *net.OpError
		require.ErrorAs(f, f.set("k"), &op)
		assert.Equal(f, "dial", op.Op)
		f.proxy.Heal()
		assert.NoError(f, f.set("k"))
	}},
	{"messages are not replies in RESP3", func(f *fixture) { f.subscribe(f.client) }},
	{"messages are not replies in RESP2", func(f *fixture) {
		f.subscribe(f.proxy.Client(f, noRetries, func(o *redis.Options) { o.Protocol = 2 }))
	}},
	{"DropReply applies to SUBSCRIBE", func(f *fixture) {
		r := f.proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.DropReply()).Times(1)
		sub := f.client.Subscribe(f.ctx, "one")
		defer sub.Close()
		_, err := sub.Receive(f.ctx)
		assert.Error(f, err)
		assert.Equal(f, 1, r.Hits())
	}},
	{"nested and empty replies", func(f *fixture) {
		got, err := f.client.Eval(f.ctx, "return {1, {'', 'two\\r\\n', {}}, false}", nil).Result()
		require.NoError(f, err)
		assert.Equal(f, []any{int64(1), []any{"", "two\r\n", []any{}}, nil}, got)
	}},
}

func (f *fixture) pipeline(n int) ([]redis.Cmder, error) {
	return f.client.Pipelined(f.ctx, func(p redis.Pipeliner) error {
		for i := range n {
			p.Set(f.ctx, fmt.Sprint("k", i), "v", 0)
		}
		return nil
	})
}

// subscribe receives a message between the replies to commands.
func (f *fixture) subscribe(client *redis.Client) {
	f.Helper()
	watch := f.proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.Watch())
	dropped := f.proxy.On(redistest.Cmd("UNSUBSCRIBE"), redistest.DropReply())
	sub := client.Subscribe(f.ctx, "one", "two")
	defer sub.Close()
	for range 2 {
		_, err := sub.Receive(f.ctx)
		require.NoError(f, err)
	}
	require.NoError(f, f.direct.Publish(f.ctx, "two", "hello").Err())
	msg, err := sub.ReceiveMessage(f.ctx)
	require.NoError(f, err)
	assert.Equal(f, "hello", msg.Payload)
	require.NoError(f, sub.Ping(f.ctx))
	_, err = sub.Receive(f.ctx)
	require.NoError(f, err, "the reply to the ping")
	assert.Equal(f, 1, watch.Hits())
	require.NoError(f, sub.Unsubscribe(f.ctx, "one"))
	dropped.Wait(f, 1) // replies are still matched to their commands
}

// rawPipeline returns the bytes received until the connection closes. go-redis
// would hide them: it fails every command of a broken pipeline, even those that
// got a reply.
func (f *fixture) rawPipeline(n int) string {
	f.Helper()
	conn, err := f.proxy.Dial(f.ctx, "tcp", "")
	require.NoError(f, err)
	defer conn.Close()
	var all bytes.Buffer
	for i := range n {
		fmt.Fprintf(&all, "*3\r\n$3\r\nSET\r\n$2\r\nk%d\r\n$1\r\nv\r\n", i)
	}
	_, err = conn.Write(all.Bytes())
	require.NoError(f, err)
	got, err := io.ReadAll(conn)
	require.NoError(f, err)
	return string(got)
}

func timedOut(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

func TestProxyInVirtualTime(t *testing.T) {
	for _, tt := range proxyTests {
		t.Run(tt.name, func(t *testing.T) { inBubble(t, tt.test) })
	}
}

func TestProxyOnRedis(t *testing.T) {
	t.Parallel()
	for _, tt := range proxyTests {
		t.Run(tt.name, func(t *testing.T) { onRedis(t, tt.test) })
	}
}

func TestDelayIsExactInVirtualTime(t *testing.T) {
	inBubble(t, func(f *fixture) {
		require.NoError(f, f.set("warm"))
		f.proxy.On(redistest.Cmd("SET"), redistest.DelayReply(time.Second)).Times(1)
		f.proxy.On(redistest.Cmd("SET"), redistest.DelayRequest(2*time.Second)).Times(1)
		assert.Equal(f, time.Second, f.took(func() { require.NoError(f, f.set("k")) }))
		assert.Equal(f, 2*time.Second, f.took(func() { require.NoError(f, f.set("k")) }))
	})
}

func TestLatencyAppliesOncePerPipeline(t *testing.T) {
	inBubble(t, func(f *fixture) {
		require.NoError(f, f.set("warm"))
		_, _ = f.pipeline(1) // pipelines have a pool of their own
		f.proxy.Latency(30 * time.Millisecond)
		assert.Equal(f, 30*time.Millisecond, f.took(func() { require.NoError(f, f.set("k")) }))
		assert.Equal(f, 30*time.Millisecond, f.took(func() { _, _ = f.pipeline(100) }))
	})
}

func (f *fixture) took(fn func()) time.Duration {
	start := time.Now()
	fn()
	return time.Since(start)
}

func TestMiniExpiresKeysInVirtualTime(t *testing.T) {
	inBubble(t, func(f *fixture) {
		require.NoError(f, f.client.Set(f.ctx, "k", "v", 3*time.Hour).Err())
		time.Sleep(3*time.Hour - time.Millisecond)
		assert.True(f, f.exists("k"))
		time.Sleep(time.Millisecond)
		assert.False(f, f.exists("k"))
	})
}

func TestCommandsRecordsArrivalTime(t *testing.T) {
	inBubble(t, func(f *fixture) {
		require.NoError(f, f.set("one"))
		time.Sleep(time.Minute)
		require.NoError(f, f.set("two"))
		all := f.proxy.Commands()
		first, second := all[len(all)-2], all[len(all)-1]
		assert.Equal(f, []string{"set", "one", "v"}, first.Args)
		assert.Equal(f, time.Minute, second.At.Sub(first.At))
	})
}

func TestRuleWaitBlocksDurablyInBubble(t *testing.T) {
	inBubble(t, func(f *fixture) {
		r := f.proxy.On(redistest.Cmd("SET"), redistest.Watch())
		go func() {
			time.Sleep(20 * time.Second)
			_ = f.set("one")
			_ = f.set("two")
		}()
		assert.Equal(f, 20*time.Second, f.took(func() { r.Wait(f, 2) }))
		synctest.Wait()
	})
}

func TestMiniClientLongPipeline(t *testing.T) {
	inBubble(t, func(f *fixture) {
		f.client = f.direct
		_, err := f.pipeline(2000)
		require.NoError(f, err)
	})
}

func TestListenServesSockets(t *testing.T) {
	s := redistest.Start(t, redistest.Redis7)
	p := redistest.ProxyTo(t, s.Addr())
	client := redis.NewClient(&redis.Options{Addr: p.Listen(t), MaxRetries: -1, DialerRetries: 1})
	defer client.Close()
	require.NoError(t, client.Set(t.Context(), "k", "v", 0).Err())
	p.On(redistest.Cmd("GET"), redistest.DropReply()).Times(1)
	assert.Error(t, client.Get(t.Context(), "k").Err())
	assert.Equal(t, "v", client.Get(t.Context(), "k").Val())
	p.RefuseAll()
	assert.Error(t, client.Get(t.Context(), "k").Err())
	p.Heal()
	assert.Equal(t, "v", client.Get(t.Context(), "k").Val())
}

func TestProxyPropagatesServerExit(t *testing.T) {
	s := redistest.Start(t, redistest.Redis7)
	p := redistest.ProxyTo(t, s.Addr())
	client := p.Client(t, noRetries)
	require.NoError(t, client.Ping(t.Context()).Err())
	s.Kill()
	assert.Error(t, client.Ping(t.Context()).Err(), "the existing connection")
	assert.ErrorContains(t, client.Ping(t.Context()).Err(), "refused")
}
