package transport_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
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

// A dial takes longer than the wait for a probe. Only a patient command that follows a
// broken connection leaves that wait.
func TestRetryConnectsByItselfAfterBrokenConnection(t *testing.T) {
	const ms, dial = time.Millisecond, 950 * time.Millisecond
	for name, tt := range map[string]struct {
		sinceBreak, limit time.Duration
		idleAgain         bool
		connects          bool
	}{
		"at once":                {connects: true},
		"within the time limit":  {sinceBreak: 799 * ms, connects: true},
		"after the time limit":   {sinceBreak: 800 * ms},
		"with its own limit":     {limit: time.Second},
		"beside idle connection": {idleAgain: true},
	} {
		t.Run(name, func(t *testing.T) {
			withBatchEnv(t, func(t *testing.T, c *batchEnv) {
				require.NoError(t, c.Process(t.Context(), ping(), 0))
				c.proxy.Cut()
				require.Equal(t, transport.Unknown, transport.ClassOf(c.Process(t.Context(), ping(), 0)))
				if tt.idleAgain { // it may be broken too
					conn := c.rdb.Conn()
					require.NoError(t, conn.Ping(t.Context()).Err())
					time.AfterFunc(50*ms, func() { _ = conn.Close() })
				}
				time.Sleep(tt.sinceBreak)
				c.proxy.Silence()
				time.AfterFunc(dial, c.proxy.Heal)
				c.proxy.On(redistest.Cmd("PTTL"), redistest.DelayReply(100*ms))

				m, start := ping(), time.Now()
				m.Route = transport.Probed
				err := c.Process(t.Context(), m, tt.limit)
				if tt.connects {
					require.NoError(t, err)
					require.Equal(t, dial, time.Since(start))
				} else {
					require.ErrorContains(t, err, "not sent")
					require.Equal(t, time.Second, time.Since(start))
				}
			})
		})
	}
}

// The retry waits for a probe that succeeds quickly, and shares its connection.
func TestRetryWaitsBrieflyAfterBrokenConnection(t *testing.T) {
	for probe, connections := range map[time.Duration]int{99 * time.Millisecond: 2, 101 * time.Millisecond: 3} {
		withBatchEnv(t, func(t *testing.T, c *batchEnv) {
			require.NoError(t, c.Process(t.Context(), ping(), 0))
			c.proxy.Cut()
			require.Error(t, c.Process(t.Context(), ping(), 0))
			c.proxy.On(redistest.Cmd("PTTL"), redistest.DelayReply(probe))
			m := ping()
			m.Route = transport.Probed
			require.NoError(t, c.Process(t.Context(), m, 0))
			require.Equal(t, connections, c.proxy.Connections())
		})
	}
}
