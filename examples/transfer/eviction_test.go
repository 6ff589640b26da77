package main

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func setEviction(t *testing.T, server *redistest.Server, limit, policy string) {
	t.Helper()
	rdb := server.Client(t)
	require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", limit).Err())
	require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory-policy", policy).Err())
}

func TestExampleRefusesServerThatEvicts(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	setEviction(t, server, "8mb", "volatile-lru")
	b := newBank(t, server.Client(t))
	b.send(thirty)
	var out output
	cmd := testenv.Must(startProcess(testenv.Within(t), config{Addr: server.Addr()}, &out))
	require.EqualError(t, cmd.Wait(), "exit status 1")
	require.Regexp(t, "volatile-lru.*applied twice.*noeviction", out.String())
	b.requireBalances("100", "0")
}

func TestEvictionCheckOnServers(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			server := redistest.Start(t, kind)
			var out output
			out.captureLog(t)
			for _, c := range []struct {
				limit, policy string
				evicts        bool
			}{
				{"0", "noeviction", false}, {"8mb", "noeviction", false},
				{"8mb", "volatile-ttl", true}, {"8mb", "allkeys-lfu", true},
			} {
				setEviction(t, server, c.limit, c.policy)
				require.Equal(t, c.evicts, checkEviction(t.Context(), server.Client(t)) != nil, "%+v", c)
			}
			require.Empty(t, out.String())

			require.Error(t, checkEviction(t.Context(), testenv.User(t, server, "hosted", "~*", "+@all", "-config")))
			require.NoError(t, checkEviction(t.Context(), testenv.User(t, server, "limited", "~*", "+@all", "-info")))
			require.Contains(t, out.String(), "warning: cannot read maxmemory-policy")

			setEviction(t, server, "0", "volatile-lru")
			require.NoError(t, checkEviction(t.Context(), server.Client(t)))
			require.Contains(t, out.String(), "before you set maxmemory")
		})
	}
}

func TestEvictionCheckAsksShardThatHasData(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.Redis7, 2)
	rdb := cluster.Client(t)
	owner := testenv.Must(rdb.MasterForKey(t.Context(), stream)).Options().Addr
	for _, server := range cluster.Servers {
		setEviction(t, server, "8mb", "volatile-lru")
		for range 10 { // a cluster client sends INFO to any node
			require.Equal(t, server.Addr() == owner, checkEviction(t.Context(), rdb) != nil)
		}
		setEviction(t, server, "0", "noeviction")
	}
}

// A worker that starts together with its server must not skip the check.
func TestEvictionCheckWaitsForServer(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	setEviction(t, server, "8mb", "volatile-lru")
	proxy := redistest.ProxyTo(t, server.Addr())
	proxy.On(redistest.Cmd("WATCH"), redistest.ReplyError("CLUSTERDOWN The cluster is down")).Times(1)
	proxy.On(redistest.Cmd("INFO"), redistest.Refuse()).Times(1)
	proxy.On(redistest.Cmd("INFO"), redistest.ReplyError("BUSY Redis is busy running a script.")).Times(1)
	rdb := proxy.Client(t, func(o *redis.Options) { o.MaxRetries = -1 })
	require.ErrorContains(t, checkEviction(t.Context(), rdb), "refusing to start")
}

func TestShutdownEndsEvictionCheck(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, _ bank) {
		w.Proxy.RefuseAll()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, checkEviction(ctx, w.Client))
		require.Equal(t, time.Minute, w.Elapsed())
		time.Sleep(time.Minute) // until the client has stopped dialing
	})
}
