package clienttest_test

// This file checks that holders learn of their new primary although a reload of the slot
// map may ask the old one, which never replies.

import (
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/internal/transport"
)

// hungShard is a cluster of one primary and its replica. Unlike a miniShard's client, its
// client has the README's options, and gets the slot map with CLUSTER SHARDS.
type hungShard struct {
	primary  *redistest.Proxy
	replica  *redistest.Proxy
	rdb      *redis.ClusterClient
	promoted atomic.Bool
	stalls   atomic.Int64       // how many more queries for the map hang
	queries  chan time.Duration // the timeout of each query, or zero if it has none

	asked atomic.Pointer[redis.Client] // if set, each query needs a reply from this node
}

func newHungShard(t *testing.T, configure ...func(*redis.ClusterOptions)) *hungShard {
	t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // lets timers and dials run out
	data := redistest.Mini(t)
	s := &hungShard{primary: redistest.ProxyMini(t, data), queries: make(chan time.Duration, 1000)}
	s.replica = redistest.ProxyMini(t, data)
	nodes := map[string]*redistest.Proxy{"127.0.0.1:1": s.primary, "127.0.0.1:2": s.replica}
	o := &redis.ClusterOptions{
		Addrs: []string{"127.0.0.1:1"}, ContextTimeoutEnabled: true, PoolSize: 1000,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return nodes[addr].Dial(ctx, network, addr)
		},
	}
	for _, f := range configure {
		f(o)
	}
	s.rdb = redis.NewClusterClient(o)
	s.rdb.OnNewNode(func(node *redis.Client) { node.AddHook(testenv.Hook(s.supplyMap)) })
	t.Cleanup(func() { _ = s.rdb.Close() })
	return s
}

// supplyMap answers CLUSTER SHARDS, so that a test need not depend on which node go-redis picks.
func (s *hungShard) supplyMap(ctx context.Context, cmd redis.Cmder, send func() error) error {
	shards, ok := cmd.(*redis.ClusterShardsCmd)
	if !ok {
		return send()
	}
	var timeout time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	s.queries <- timeout
	if s.stalls.Add(-1) >= 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(s.rdb.Options().ReadTimeout): // go-redis then asks another node
		}
	}
	if node := s.asked.Load(); node != nil && node.Ping(ctx).Err() != nil {
		<-ctx.Done()
		return ctx.Err()
	}
	nodes := []redis.Node{
		{Endpoint: "127.0.0.1", Port: 1, Role: "master", Health: "online"},
		{Endpoint: "127.0.0.1", Port: 2, Role: "replica", Health: "online"},
	}
	if s.promoted.Load() {
		nodes = nodes[:1]
		nodes[0].Port = 2
	}
	shards.SetVal([]redis.ClusterShard{{Slots: []redis.SlotRange{{End: 16383}}, Nodes: nodes}})
	return nil
}

// timeoutsAfter calls f, and returns the timeouts of the queries that follow.
func (s *hungShard) timeoutsAfter(f func()) (timeouts []time.Duration) {
	for len(s.queries) > 0 {
		<-s.queries
	}
	f()
	time.Sleep(10 * time.Second)
	for len(s.queries) > 0 {
		timeouts = append(timeouts, <-s.queries)
	}
	return timeouts
}

// reloader returns the client's Reloader, once that has seen a reply.
func (s *hungShard) reloader(t *testing.T) *transport.Reloader {
	r := transport.ReloaderOf(s.rdb)
	require.NoError(t, lock.New(s.rdb).Do(t.Context(), "n", succeed))
	return r
}

func TestHolderOutlastsHungReloads(t *testing.T) {
	for _, roundTrip := range []time.Duration{time.Millisecond, 150 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newHungShard(t)
			s.primary.Latency(roundTrip)
			require.NoError(t, lock.New(s.rdb).Do(t.Context(), "n", func(ctx context.Context) error {
				s.primary.Latency(time.Hour)
				s.stalls.Store(2)
				time.Sleep(3 * time.Second)
				s.promoted.Store(true)
				time.Sleep(2 * testenv.TTL)
				return context.Cause(ctx)
			}), roundTrip)
		})
	}
}

func TestTimeoutsOfReload(t *testing.T) {
	const ms, sec = time.Millisecond, time.Second
	for name, tc := range map[string]struct {
		roundTrip, readTimeout time.Duration
		ignoresContext         bool
		stalls                 int64
		want                   []time.Duration // zero is a reload that is left to go-redis
	}{
		"healthy":                  {want: []time.Duration{sec}},
		"last attempt succeeds":    {stalls: 3, want: []time.Duration{sec, sec, sec, sec}},
		"all attempts fail":        {stalls: 4, want: []time.Duration{sec, sec, sec, sec, 0}},
		"fast link":                {roundTrip: 120 * ms, want: []time.Duration{sec}},
		"slow link":                {roundTrip: 130 * ms, want: []time.Duration{1040 * ms}},
		"slowest link":             {roundTrip: 175 * ms, want: []time.Duration{1400 * ms}},
		"link too slow":            {roundTrip: 176 * ms, want: []time.Duration{0}},
		"ReadTimeout over 1 s":     {readTimeout: 1001 * ms, want: []time.Duration{sec}},
		"ReadTimeout of 1 s":       {readTimeout: sec, want: []time.Duration{0}},
		"no ContextTimeoutEnabled": {ignoresContext: true, want: []time.Duration{0}},

		"long ReadTimeout": {readTimeout: time.Hour, stalls: 5, want: []time.Duration{sec, sec, sec, sec, sec, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newHungShard(t, func(o *redis.ClusterOptions) {
				o.ReadTimeout, o.ContextTimeoutEnabled = tc.readTimeout, !tc.ignoresContext
			})
			s.primary.Latency(tc.roundTrip)
			r := s.reloader(t)
			time.Sleep(10 * sec) // lets the reloads for a slow handshake end
			s.stalls.Store(tc.stalls)
			require.Equal(t, tc.want, s.timeoutsAfter(r.Start), name)
		})
	}
}

// The application's commands wait for the first load, so it must not be cut short.
func TestFirstLoadOfSlotMapHasNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHungShard(t)
		require.Equal(t, []time.Duration{0}, s.timeoutsAfter(transport.ReloaderOf(s.rdb).Start))
	})
}

func TestClusterSlotsFunctionHasNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s *hungShard
		s = newHungShard(t, func(o *redis.ClusterOptions) {
			o.ClusterSlots = func(ctx context.Context) ([]redis.ClusterSlot, error) {
				nodes := []redis.ClusterNode{{Addr: o.Addrs[0]}}
				err := s.supplyMap(ctx, new(redis.ClusterShardsCmd), nil)
				return []redis.ClusterSlot{{End: 16383, Nodes: nodes}}, err
			}
		})
		require.Equal(t, []time.Duration{0}, s.timeoutsAfter(s.reloader(t).Start))
	})
}

func TestReloadsOfOneClientAreSpacedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHungShard(t)
		r := s.reloader(t)
		require.Len(t, s.timeoutsAfter(func() {
			for range 3 {
				transport.ReloaderOf(s.rdb).Start()
				time.Sleep(66 * time.Millisecond)
			}
			require.Len(t, s.queries, 1, "after 198 ms")
			time.Sleep(4 * time.Millisecond)
			require.Len(t, s.queries, 2, "after 202 ms")
		}), 2)
		runtime.KeepAlive(r)
	})
}

// A reload without a timeout would hold up those for the holders in the same process.
func TestReloadForWaitersHasTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHungShard(t)
		held := testenv.Acquire(t, lock.New(s.rdb), "n")
		waiter := testenv.Wait(t, lock.New(s.rdb, lock.WithMaxWait(time.Minute)), "n")
		time.Sleep(time.Second)
		timeouts := s.timeoutsAfter(s.primary.Cut)
		testenv.Release(t, held)
		testenv.Release(t, waiter.Lock(t))
		require.NotEmpty(t, timeouts)
		require.NotContains(t, timeouts, time.Duration(0))
	})
}

func TestReloadHasNoTimeoutSoonAfterRefusedDial(t *testing.T) {
	for delay, want := range map[time.Duration]time.Duration{5 * time.Second: 0, 6 * time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newHungShard(t)
			r := s.reloader(t)
			s.primary.RefuseAll()
			require.Error(t, s.rdb.Get(t.Context(), "n").Err()) // uses up the open connection
			m := &transport.Message{Cmder: redis.NewCmd(t.Context(), "pttl", "n")}
			require.ErrorIs(t, transport.New(s.rdb).Process(t.Context(), m, 0), syscall.ECONNREFUSED)
			time.Sleep(delay)
			require.Equal(t, []time.Duration{want}, s.timeoutsAfter(r.Start), delay)
		})
	}
}

func TestNodesArePingedOnlyAfterReloadTimesOut(t *testing.T) {
	for stalls := range 2 {
		synctest.Test(t, func(t *testing.T) {
			s := newHungShard(t)
			r := s.reloader(t)
			s.stalls.Store(int64(stalls))
			s.timeoutsAfter(r.Start)
			require.Equal(t, stalls, s.replica.Connections())
		})
	}
}

// A new connection to a distant node takes longer than a timeout that was measured on a near one.
func TestReloadReachesDistantNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHungShard(t)
		r := s.reloader(t)
		require.NoError(t, s.rdb.ForEachSlave(t.Context(), func(_ context.Context, replica *redis.Client) error {
			s.asked.Store(replica)
			return nil
		}))
		s.replica.Latency(600 * time.Millisecond)
		s.primary.Latency(time.Hour)
		s.promoted.Store(true)
		require.Equal(t, []time.Duration{time.Second, time.Second}, s.timeoutsAfter(r.Start))
		require.Equal(t, "127.0.0.1:2", testenv.Must(s.rdb.MasterForKey(t.Context(), "n")).Options().Addr)
	})
}
