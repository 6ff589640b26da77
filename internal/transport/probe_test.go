package transport_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

// A command gets back the time of a refused probe only if a connection then opens.
func TestRefusedProbeOnEveryPath(t *testing.T) {
	const ms = time.Millisecond
	for _, batched := range []bool{false, true} {
		for _, returns := range []bool{false, true} {
			t.Run(fmt.Sprintf("batched=%v/server returns=%v", batched, returns), func(t *testing.T) {
				withBatchEnv(t, func(t *testing.T, c *batchEnv) {
					require.NoError(t, c.Process(t.Context(), ping(), 0)) // so the next could run inline
					c.proxy.RefuseAll()
					refused := 400 * ms // when go-redis stops dialing
					if batched {
						c.BatchRetries()
						refused *= 2 // it tries both pools
					}
					time.AfterFunc(refused+50*ms, func() {
						c.proxy.Heal()
						c.proxy.Latency(200 * ms)
						if !returns {
							c.proxy.Silence()
						}
					})
					m, start := message(t.Context(), set(0)...), time.Now()
					m.Route = transport.Probed
					err := c.Process(t.Context(), m, time.Second)
					if returns {
						require.NoError(t, err)
						require.Greater(t, time.Since(start), time.Second)
					} else {
						require.Equal(t, transport.Retryable, transport.ClassOf(err))
						require.Equal(t, time.Second, time.Since(start))
					}
					time.Sleep(time.Minute) // the dials time out
				})
			})
		}
	}
}
