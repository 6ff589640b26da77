package redlock_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/redlock"
)

// backend adapts a quorum to the conformance suite. direct holds a client for each node.
func backend(t *testing.T, direct []*redis.Client, open func(t *testing.T) []redis.UniversalClient) locktest.Backend {
	each := func(f func(c *redis.Client) error) { // concurrently, or a renewal could restore the token
		var wg sync.WaitGroup
		errs := make([]error, len(direct))
		for i, c := range direct {
			wg.Go(func() { errs[i] = f(c) })
		}
		wg.Wait()
		require.NoError(t, errors.Join(errs...))
	}
	return locktest.Backend{
		New: func(t *testing.T, opts ...lock.Option) *lock.Locker { return redlock.New(open(t), opts...) },
		Delete: func(t *testing.T, name string) {
			each(func(c *redis.Client) error { return c.Del(t.Context(), schema.LockKey("", name)).Err() })
		},
		Overwrite: func(t *testing.T, name string) {
			each(func(c *redis.Client) error {
				return c.Set(t.Context(), schema.LockKey("", name), "another", time.Minute).Err()
			})
		},
		Waiting: func(t *testing.T, name string) (waiting int) {
			_, queue := schema.LockAndQueueKeys("", name)
			for _, c := range direct {
				n, err := c.LLen(t.Context(), queue).Result()
				require.NoError(t, err)
				waiting += int(n)
			}
			return waiting
		},
	}
}

func TestConformanceOnServers(t *testing.T) {
	servers := make([]*redistest.Server, 5)
	direct := make([]*redis.Client, 5)
	for i := range servers {
		servers[i] = redistest.Start(t, redistest.Redis7)
		direct[i] = servers[i].Client(t)
	}
	locktest.Run(t, func(t *testing.T) locktest.Backend {
		return backend(t, direct, func(t *testing.T) []redis.UniversalClient {
			nodes := make([]redis.UniversalClient, 5)
			for i, s := range servers {
				nodes[i] = s.Client(t, withContextTimeout)
			}
			return nodes
		})
	})
}

func TestConformanceOnMiniredis(t *testing.T) {
	locktest.RunInBubbles(t, func(t *testing.T) locktest.Backend {
		minis := make([]*miniredis.Miniredis, scaled(5, 3))
		direct := make([]*redis.Client, len(minis))
		for i := range minis {
			minis[i] = redistest.Mini(t)
			direct[i] = redistest.MiniClient(t, minis[i])
		}
		return backend(t, direct, func(t *testing.T) []redis.UniversalClient {
			nodes := make([]redis.UniversalClient, len(minis))
			for i, m := range minis {
				nodes[i] = redistest.MiniClient(t, m, withAddr(i))
			}
			return nodes
		})
	})
}
