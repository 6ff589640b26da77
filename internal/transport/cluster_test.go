package transport_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

// A cluster client loads its slot map when it is asked for the state of its pools.
// That takes no context, so it must not happen in the caller's goroutine.
func TestDeadlineHoldsWhileClusterHasNoSlotMap(t *testing.T) {
	type hidden struct{ redis.UniversalClient }
	for name, tt := range map[string]struct {
		broken   int // loads that fail before the cluster hangs
		route    transport.Route
		replicas int
		wrapped  bool
	}{
		"broken connection":           {broken: 1},
		"broken connection, wrapper":  {broken: 1, wrapped: true},
		"probe fails":                 {broken: 2, route: transport.Probed},
		"probe fails, wrapper":        {broken: 2, route: transport.Probed, wrapped: true},
		"probe hangs, with a replica": {route: transport.Probed, replicas: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const deadline, hang = 1500 * time.Millisecond, 10 * time.Second
				var loads atomic.Int64
				var rdb redis.UniversalClient = redis.NewClusterClient(&redis.ClusterOptions{
					MaxRedirects: -1,
					ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
						time.Sleep(time.Millisecond)
						if int(loads.Add(1)) > tt.broken {
							time.Sleep(hang)
						}
						return nil, io.EOF
					},
				})
				defer time.Sleep(10 * hang) // lets abandoned workers finish
				defer rdb.Close()
				if tt.wrapped {
					rdb = &struct{ hidden }{hidden{rdb}}
				}
				b := transport.NewBatcher(transport.New(rdb).WithReplicas(tt.replicas))
				m := message(t.Context(), set(0)...)
				m.Route = tt.route
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				start := time.Now()
				require.Error(t, b.Process(ctx, m, 0))
				require.LessOrEqual(t, time.Since(start), deadline)
			})
		})
	}
}
