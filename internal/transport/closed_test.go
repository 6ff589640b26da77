package transport_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/transport"
)

func TestErrClosedIsPermanentOnlyOnClosedClient(t *testing.T) {
	pipeline := func(route transport.Route) func(context.Context, *transport.Client) error {
		return func(ctx context.Context, c *transport.Client) error {
			ms := []*transport.Message{message(ctx, "get", "a"), message(ctx, "get", "b")}
			ms[0].Route = route
			return c.Pipeline(ctx, ms)[1]
		}
	}
	for name, send := range map[string]func(context.Context, *transport.Client) error{
		"command":       get,
		"main pool":     pipeline(transport.Pooled),
		"pipeline pool": pipeline(transport.Piped),
		"with WAIT": func(ctx context.Context, c *transport.Client) error {
			return get(ctx, c.WithReplicas(1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			var interrupt atomic.Bool
			proxy := redistest.ProxyMini(t, redistest.Mini(t))
			rdb := proxy.Client(t, func(o *redis.Options) {
				o.MaxRetries, o.DialerRetries = -1, 1
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if interrupt.Swap(false) {
						return nil, redis.ErrClosed
					}
					return proxy.Dial(ctx, network, addr)
				}
			})
			c := transport.New(rdb)
			interrupt.Store(true)
			err := send(t.Context(), c)
			require.Equal(t, transport.Retryable, transport.ClassOf(err), "%v", err)
			require.NotErrorIs(t, err, redis.ErrClosed)

			require.NoError(t, rdb.Close())
			err = send(t.Context(), c)
			require.Equal(t, transport.Permanent, transport.ClassOf(err), "%v", err)
			require.ErrorIs(t, err, redis.ErrClosed)
		})
	}
}
