package doctor

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// leastConn is a balancer over two primaries that picks the one with the fewest connections,
// as HAProxy's leastconn does.
type leastConn struct {
	servers [2]*redistest.Proxy
	busier  int64         // the first server's connections from other clients
	delay   time.Duration // of each dial
	refuses bool          // INFO
	oneSlot bool          // the balancer allows the second server only one connection
	open    [2]atomic.Int64
	peak    atomic.Int64 // of both servers together
}

// start starts the servers, which report that they accept free more connections.
func (b *leastConn) start(t *testing.T, free int) {
	for i := range b.servers {
		m := redistest.Mini(t)
		m.Server().SetPreHook(func(peer *server.Peer, command string, _ ...string) bool {
			switch {
			case command != "INFO":
			case b.refuses:
				peer.WriteError("ERR refused")
			default:
				peer.WriteBulk(fmt.Sprintf("role:master\nrun_id:%s\nconnected_clients:50\nmaxclients:%d",
					strings.Repeat(fmt.Sprint(i), runIDLen), 50+free))
			}
			return command == "INFO"
		})
		b.servers[i] = redistest.ProxyMini(t, m)
	}
}

func (b *leastConn) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	time.Sleep(b.delay)
	i := 0
	if b.open[1].Load() < b.open[0].Load()+b.busier && (!b.oneSlot || b.open[1].Load() == 0) {
		i = 1
	}
	conn, err := b.servers[i].Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	b.peak.Store(max(b.peak.Load(), b.open[i].Add(1)+b.open[1-i].Load()))
	return countedConn{conn, sync.OnceFunc(func() { b.open[i].Add(-1) })}, nil
}

type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func TestSamplesStayOpenOnlyIfThereIsRoom(t *testing.T) {
	for name, c := range map[string]struct {
		delay                       time.Duration
		free                        int
		refuses, oneSlot, staysOpen bool
	}{
		"healthy":         {delay: time.Millisecond, free: 10_000, staysOpen: true},
		"almost slow":     {delay: slowSample - 1, free: 10_000, staysOpen: true},
		"slow":            {delay: slowSample + 1, free: 10_000},
		"enough room":     {delay: time.Millisecond, free: balancerSamples, staysOpen: true},
		"near maxclients": {delay: time.Millisecond, free: balancerSamples - 1},
		"last slot taken": {delay: time.Millisecond, free: 10_000, oneSlot: true, staysOpen: true},
		"failed":          {delay: time.Millisecond, free: 10_000, refuses: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &leastConn{busier: 10, delay: c.delay, refuses: c.refuses, oneSlot: c.oneSlot}
				b.start(t, c.free)
				e := connect.Endpoint{Single: &redis.Options{Addr: "127.0.0.1:1", Dialer: b.dial}}
				findings := checkBalancer(t.Context(), e, []string{strings.Repeat("0", runIDLen)})
				synctest.Wait()
				assert.Equal(t, c.staysOpen, len(findings) == 1, "both primaries were found")
				assert.Equal(t, c.staysOpen, b.peak.Load() > 1, "samples stayed open")
				assert.Zero(t, b.open[0].Load()+b.open[1].Load(), "connections at the end")
			})
		})
	}
}

func TestServersReportFreeConnections(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		rdb := redistest.Start(t, kind, "--maxclients", "100").Client(t)
		assert.InDelta(t, 95, freeConnections(serverinfo.Parse(rdb.Info(t.Context()).Val())), 4, kind)
	}
}

func TestPlaceholderRunIDIsNoPrimary(t *testing.T) {
	id := strings.Repeat("a", runIDLen)
	for field, want := range map[string]string{"": "", "run_id:proxy-1": "", "run_id:" + id: id} {
		assert.Equal(t, want, primaryRunID(serverinfo.Parse("role:master\r\n"+field)), field)
	}
}

func TestSampleTakesOneConnectionAndTwoCommands(t *testing.T) {
	p := redistest.ProxyTo(t, redistest.Shared(t, redistest.Redis7).Addr())
	o := testenv.Must(redis.ParseURL("redis://" + p.Listen(t) + "/1?min_idle_conns=3&pipeline_min_idle_conns=3"))
	c := newSampleClient(*o)
	defer c.Close()
	require.NoError(t, c.Info(t.Context()).Err())
	assert.Equal(t, 1, p.Connections())
	assert.Len(t, p.Commands(), 2, "HELLO and INFO")
}
