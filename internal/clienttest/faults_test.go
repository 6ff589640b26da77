package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// proxied lets the server run each SET or script, then replaces the reply with
// a proxy's error.
func proxied(answer string) func(w *testenv.World) {
	return func(w *testenv.World) {
		w.Client.AddHook(testenv.Hook(func(
			_ context.Context, cmd redis.Cmder, send func() error,
		) error {
			err := send()
			if name := cmd.Name(); cmd.Err() == nil && (name == "set" || name == "eval" || name == "evalsha") {
				cmd.SetErr(testenv.Reply(answer))
				return testenv.Reply(answer)
			}
			return err
		}))
	}
}

// silenceNewConnections leaves the client without connections, and makes new ones hang.
func silenceNewConnections(w *testenv.World) {
	ctx := context.Background()
	w.Proxy.RefuseAll()
	for s := w.Client.PoolStats(); s.IdleConns+s.PipelineStats.IdleConns > 0; s = w.Client.PoolStats() {
		_ = w.Client.Ping(ctx).Err() // only a command discards a closed connection
		_, _ = w.Client.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Ping(ctx).Err() })
	}
	w.Proxy.Heal()
	w.Proxy.Silence()
}

// A fault yields the same error for every client, hook and load. The error
// matches ErrUnknown only if a command was sent.
func TestTryAcquireOneFaultSameErrorOnEveryClient(t *testing.T) {
	testenv.SkipIfShort(t, "crosses every fault with every client")
	refusing := func(err error) func(o *redis.Options) {
		return func(o *redis.Options) {
			o.Dialer = func(context.Context, string, string) (net.Conn, error) { return nil, err }
		}
	}
	open := new(breaker)
	open.open.Store(true)
	for _, c := range []struct {
		fault string
		opt   func(o *redis.Options)
		begin func(w *testenv.World) // once there are connections
		word  string
		clean bool // nothing is left to clean up
	}{
		{"no connection", refusing(&net.OpError{Op: "dial", Err: errors.New("refused")}), nil, "other", true},
		{
			"a certificate that is refused", refusing(errors.New("tls: failed to verify certificate")), nil,
			"other", true,
		},
		{"a dial that hangs", func(o *redis.Options) {
			o.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
		}, nil, "other", true},
		{"the breaker is open", func(o *redis.Options) { o.Limiter = open }, nil, "other", true},
		{
			"a wrong password", func(o *redis.Options) { o.Password = "wrong" },
			func(w *testenv.World) { w.Mini.RequireAuth("secret") }, "other", true,
		},
		{"no reply to the handshake", nil, silenceNewConnections, "other", true},
		{"no reply", nil, func(w *testenv.World) {
			w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.SwallowReply())
		}, "ErrUnknown", false},
		{"lost replies", nil, func(w *testenv.World) {
			w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.DropReply())
		}, "ErrUnknown", false},
		{"a proxy's error, with ERR", nil, proxied("ERR Connection timed out"), "ErrUnknown", false},
		{"a proxy's error", nil, proxied("upstream failure"), "ErrUnknown", false},
		{"Redis's words", nil, func(w *testenv.World) {
			w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.ReplyError(testenv.OutOfMemory))
		}, "other", true},
	} {
		t.Run(c.fault, func(t *testing.T) {
			t.Parallel()
			for bits := range 16 {
				inline, hooked, bounded, n := bits&1 != 0, bits&2 != 0, bits&4 != 0, 1
				if bits&8 != 0 {
					n = 40
				}
				if redistest.Race && hooked != bounded {
					continue // slow with -race; CI also runs this test without it
				}
				column := fmt.Sprintf("%s, ContextTimeoutEnabled=%v, hooked=%v, a deadline=%v, %d at a time",
					c.fault, inline, hooked, bounded, n)
				synctest.Test(t, func(t *testing.T) {
					t.Cleanup(func() { time.Sleep(time.Minute) })
					w := &testenv.World{Mini: redistest.Mini(t), Start: time.Now()}
					w.Proxy = redistest.ProxyMini(t, w.Mini)
					w.Client = w.Proxy.Client(t, func(o *redis.Options) {
						o.ContextTimeoutEnabled = inline
						if c.opt != nil {
							c.opt(o)
						}
					})
					if hooked {
						w.Client.AddHook(testenv.Hook(func(
							_ context.Context, cmd redis.Cmder, send func() error,
						) error {
							_ = fmt.Sprint(cmd.Args(), cmd.String())
							return send()
						}))
					}
					l := lock.New(w.Client)
					if c.opt == nil {
						var warm sync.WaitGroup
						for i := range n {
							warm.Go(func() { _ = l.Do(context.Background(), fmt.Sprint(i), succeed) })
						}
						warm.Wait()
					}
					if c.begin != nil {
						c.begin(w)
					}
					words := make([]string, n)
					var all sync.WaitGroup
					for i := range n {
						all.Go(func() {
							ctx := context.Background()
							if bounded {
								// The callers time out one after another.
								short, cancel := context.WithTimeout(ctx, time.Duration(300+10*i)*time.Millisecond)
								defer cancel()
								ctx = short
							}
							_, err := l.TryAcquire(ctx, fmt.Sprint(i))
							words[i] = word(err)
						})
					}
					began := time.Now()
					all.Wait()
					start := time.Now()
					require.LessOrEqual(t, start.Sub(began), 2*time.Second+50*time.Millisecond,
						"%s: two sends at most", column)
					for i, got := range words {
						if !bounded && (c.word == "ErrUnknown" || c.clean) {
							require.Contains(t, got, c.word, "%s: %d", column, i)
						}
						if c.word != "ErrUnknown" {
							require.NotContains(t, got, "ErrUnknown", "%s: %d", column, i)
						}
					}
					settled, cancel := context.WithTimeout(context.Background(), 2*testenv.TTL)
					defer cancel()
					if c.clean {
						require.NoError(t, l.Wait(settled), column)
						require.Zero(t, time.Since(start), "%s: there is nothing to clean up", column)
					}
					w.Proxy.Cut()
					w.Proxy.Heal()
					require.NoError(t, l.Wait(settled), column)
					require.Empty(t, w.Mini.Keys(), column)
				})
			}
		})
	}
}
