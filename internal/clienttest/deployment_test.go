package clienttest_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

type callerKey struct{}

// every matches every nth command that match accepts.
func every(n int64, match redistest.Match) redistest.Match {
	var count atomic.Int64
	return func(args []string) bool { return match(args) && count.Add(1)%n == 0 }
}

// panicOnRenewals returns a hook for one client that panics once a second.
// Panicking on every nth renewal would fail every batch of n leases.
func panicOnRenewals() redis.Hook {
	var second atomic.Int64
	return testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		now := time.Now().Unix()
		if ctx.Value(locktest.Caller{}) == nil && testenv.IsRenewal(cmd.Args()) && second.Swap(now) != now {
			panic("hook")
		}
		return send()
	})
}

// permit is a Limiter that lets everything pass.
type permit struct{}

func (permit) Allow() error { return nil }

func (permit) ReportResult(_ error) {}

// tracing imitates an OpenTelemetry hook: each command runs under its own
// context, which is cancelled when the command returns.
type tracing struct{}

func (tracing) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, end := context.WithCancel(context.WithValue(ctx, callerKey{}, addr))
		defer end()
		return next(ctx, network, addr)
	}
}

func (tracing) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		ctx, end := context.WithCancel(context.WithValue(ctx, callerKey{}, cmd.String()))
		defer end()
		return next(ctx, cmd)
	}
}

func (tracing) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		ctx, end := context.WithCancel(context.WithValue(ctx, callerKey{}, len(cmds)))
		defer end()
		return next(ctx, cmds)
	}
}

// The guarantees hold with the hooks, limiters and proxies found in
// deployments.
func TestConformanceWithHooksAndProxies(t *testing.T) {
	t.Parallel()
	const rewrites = "a hook that rewrites arguments"
	const panics = "a hook that panics on the watchdog's renewals"
	for name, around := range map[string]struct {
		hook    redis.Hook
		options func(*redis.Options)
		rule    func(*redistest.Proxy)
	}{
		rewrites: {hook: testenv.Hook(tenant)},
		panics:   {},
		"a hook that waits": {hook: testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
			time.Sleep(3 * time.Millisecond) // for each command, also of a pipeline
			defer time.Sleep(3 * time.Millisecond)
			return send()
		})},
		"a hook that traces": {hook: tracing{}},
		"a Limiter":          {options: func(o *redis.Options) { o.Limiter = permit{} }},
		"a second database":  {options: func(o *redis.Options) { o.DB = 1 }},
		"a proxy with unrecognized errors": {rule: func(p *redistest.Proxy) {
			p.On(every(3, testenv.Renewals), redistest.ReplyError("ERR upstream request timeout"))
		}},
		"half-open connections": {
			options: func(o *redis.Options) { o.ReadTimeout = time.Second },
			rule: func(p *redistest.Proxy) {
				// Retries use EVAL. Holding those too could hit both tries of one Extend.
				firstTries := redistest.All(testenv.Renewals, redistest.Cmd("EVALSHA"))
				p.On(every(7, firstTries), redistest.HoldReply())
			},
		},
	} {
		for _, inline := range []bool{false, true} {
			if inline != (len(name)%2 == 0) && (os.Getenv("CI") == "" || redistest.Race) {
				continue // one client kind keeps local runs short; CI runs both without -race
			}
			t.Run(fmt.Sprintf("%s/ContextTimeoutEnabled=%v", name, inline), func(t *testing.T) {
				t.Parallel()
				proxy := redistest.ProxyTo(t, redistest.Shared(t, redistest.Redis7).Addr())
				if around.rule != nil {
					around.rule(proxy)
				}
				client := func(t *testing.T) redis.UniversalClient {
					rdb := proxy.Client(t, func(o *redis.Options) {
						o.ContextTimeoutEnabled = inline
						if around.options != nil {
							around.options(o)
						}
					})
					if around.hook != nil {
						rdb.AddHook(around.hook)
					}
					if name == panics {
						rdb.AddHook(panicOnRenewals())
					}
					return rdb
				}
				locktest.Run(t, func(t *testing.T) locktest.Backend {
					b := locktest.OnRedis(client(t), client)
					b.Unlisted = name == rewrites
					return b
				})
			})
		}
	}
}
