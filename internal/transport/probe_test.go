package transport_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

// After a refused probe, a command has only the rest of its limit for a dial that hangs.
func TestRefusedProbeRightAfterReply(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		require.NoError(t, c.Process(t.Context(), ping(), 0)) // so the next could run inline
		c.proxy.RefuseAll()
		time.AfterFunc(450*time.Millisecond, func() { // just after the probe's last dial
			c.proxy.Heal()
			c.proxy.Silence()
		})
		m, start := message(t.Context(), set(0)...), time.Now()
		m.Route = transport.Probed
		err := c.Process(t.Context(), m, time.Second)
		require.Equal(t, transport.Retryable, transport.ClassOf(err))
		require.Equal(t, time.Second, time.Since(start))
		time.Sleep(time.Minute) // the dials time out
	})
}
