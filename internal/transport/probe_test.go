package transport_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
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
// broken connection leaves that wait, unless its caller keeps retrying.
func TestRetryConnectsByItselfAfterBrokenConnection(t *testing.T) {
	const ms, dial = time.Millisecond, 950 * time.Millisecond
	for name, tt := range map[string]struct {
		sinceBreak, limit time.Duration
		priority          sched.Priority
		idleAgain         bool
		connects          bool
	}{
		"at once":                {connects: true},
		"within the time limit":  {sinceBreak: 799 * ms, connects: true},
		"after the time limit":   {sinceBreak: 800 * ms},
		"with its own limit":     {limit: time.Second},
		"beside idle connection": {idleAgain: true},
		"persistent":             {priority: sched.Persistent},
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
				m.Route, m.Priority = transport.Probed, tt.priority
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

// A persistent retry times out on its probe while another command is in its handshake.
func TestSlowProbeLimitsOtherHandshakes(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		sinceBreak, handshake, took time.Duration
		want                        transport.Class
	}{
		"slow handshake":       {0, 2499 * ms, 2499 * ms, transport.Done},
		"too slow":             {0, 2501 * ms, 2500 * ms, transport.Retryable},
		"soon after the break": {1499 * ms, 2000 * ms, 2000 * ms, transport.Done},
		"long after the break": {1500 * ms, 2000 * ms, 1000 * ms, transport.Retryable},
	} {
		t.Run(name, func(t *testing.T) {
			withBatchEnv(t, func(t *testing.T, c *batchEnv) {
				require.NoError(t, c.Process(t.Context(), ping(), 0))
				c.proxy.Cut()
				require.Error(t, c.Process(t.Context(), ping(), 0))
				c.proxy.On(redistest.Cmd("HELLO"), redistest.DelayReply(tt.handshake))
				time.Sleep(tt.sinceBreak)
				retry := setNX("retry")
				retry.Route, retry.Priority = transport.Probed, sched.Persistent
				go func() { _ = c.Process(t.Context(), retry, 0) }()
				time.Sleep(200 * ms)
				start := time.Now()
				require.Equal(t, tt.want, transport.ClassOf(c.Process(t.Context(), setNX("other"), 0)))
				require.Equal(t, tt.took, time.Since(start))
			})
		})
	}
}

// A round is reviewed after two seconds. If its dial hangs, the third retry starts another
// only with TLS, and within six seconds of a broken connection.
func TestHungDialHoldsUpNextRound(t *testing.T) {
	for _, tt := range []struct {
		tls        *tls.Config
		sinceBreak time.Duration
		dials      int32
	}{
		{new(tls.Config), 3999 * time.Millisecond, 2},
		{new(tls.Config), 4000 * time.Millisecond, 1},
		{nil, 0, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(time.Minute) // lets the dials time out
			var dials atomic.Int32
			c := newBatchEnv(t, func(o *redis.Options) {
				dial := o.Dialer
				o.TLSConfig = tt.tls
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					dials.Add(1)
					return dial(ctx, network, addr)
				}
			})
			require.NoError(t, c.Process(t.Context(), ping(), 0))
			c.proxy.Cut()
			require.Error(t, c.Process(t.Context(), ping(), 0))
			c.proxy.Silence()
			dials.Store(0)
			time.Sleep(tt.sinceBreak)
			for range 3 {
				m := ping()
				m.Route, m.Priority = transport.Probed, sched.Persistent
				require.Error(t, c.Process(t.Context(), m, 0))
				time.Sleep(time.Millisecond) // the caller's backoff
			}
			require.Equal(t, tt.dials, dials.Load(), "%v after the break", tt.sinceBreak)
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

// A round has one probe more than the pool has connections, and any of them can be
// the one that gets none. A pool that is waited for does not work in virtual time.
func TestRoundMakesRoomWhicheverProbeIsLast(t *testing.T) {
	const size = 4
	proxy := redistest.ProxyTo(t, redistest.Shared(t, redistest.Redis7).Addr())
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Listen(t), PoolSize: size, ContextTimeoutEnabled: true})
	defer rdb.Close()
	var delayed atomic.Bool
	var probes atomic.Int32
	rdb.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		if cmd.Name() != "pttl" {
			return send()
		}
		deadline, _ := ctx.Deadline()
		short := probes.Add(1) <= size+1 && time.Until(deadline) <= 250*time.Millisecond
		if short && delayed.CompareAndSwap(false, true) {
			for proxy.Count(redistest.Cmd("PTTL")) < size && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
		}
		return send()
	}))
	var conns []*redis.Conn
	for range size {
		conns = append(conns, rdb.Conn())
		require.NoError(t, conns[len(conns)-1].Ping(t.Context()).Err())
	}
	for _, conn := range conns {
		require.NoError(t, conn.Close())
	}
	proxy.HalfOpen()
	client, m := transport.New(rdb), ping()
	m.Route = transport.Probed
	require.NoError(t, client.Process(t.Context(), m, time.Second))
	require.NoError(t, client.Wait(t.Context()))
}
