package transport_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

// A command gets back the time of a refused probe if the server returns, and not if the dial hangs.
func TestRefusedProbeRightAfterReply(t *testing.T) {
	for _, returns := range []bool{false, true} {
		t.Run(fmt.Sprint("server returns=", returns), func(t *testing.T) {
			withBatchEnv(t, func(t *testing.T, c *batchEnv) {
				require.NoError(t, c.Process(t.Context(), ping(), 0)) // so the next could run inline
				c.proxy.RefuseAll()
				time.AfterFunc(450*time.Millisecond, func() { // just after the probe's last dial
					c.proxy.Heal()
					c.proxy.Latency(200 * time.Millisecond)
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
