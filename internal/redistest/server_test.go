package redistest_test

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

func TestStartEachKind(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			s := redistest.Start(t, kind)
			client := s.Client(t)
			require.NoError(t, client.Set(t.Context(), "k", "v", 0).Err())
			got, err := client.Eval(t.Context(), "return redis.call('GET', KEYS[1])", []string{"k"}).Text()
			require.NoError(t, err)
			assert.Equal(t, "v", got)
			addr := s.Addr()
			s.Restart(t)
			assert.Equal(t, addr, s.Addr())
			assert.ErrorIs(t, client.Get(t.Context(), "k").Err(), redis.Nil)
		})
	}
}

func TestStartArgsOverrideDefaults(t *testing.T) {
	// With always, even a slow disk has the last write at the crash.
	s := redistest.Start(t, redistest.Redis7, "--appendonly", "yes", "--appendfsync", "always")
	client := s.Client(t)
	require.NoError(t, client.Set(t.Context(), "k", "v", 0).Err())
	s.Restart(t)
	assert.Equal(t, "v", client.Get(t.Context(), "k").Val())
}

func TestStartWithPassword(t *testing.T) {
	s := redistest.Start(t, redistest.Redis7, "--requirepass", "secret")
	client := s.Client(t, func(o *redis.Options) { o.Password = "secret" })
	require.NoError(t, client.Ping(t.Context()).Err())
}

func TestResumeRunsPendingCommands(t *testing.T) {
	s := redistest.Start(t, redistest.Redis7)
	client := s.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.MaxRetries = true, -1 })
	require.NoError(t, client.Ping(t.Context()).Err())

	s.Pause()
	ctx, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer stop()
	assert.Error(t, client.Set(ctx, "late", "v", 0).Err())
	s.Resume()
	// Redis serves connections in no particular order, so the SET may run after
	// a GET.
	require.Eventually(t, func() bool {
		return client.Get(t.Context(), "late").Val() == "v"
	}, 5*time.Second, time.Millisecond)
}

func TestKillRefusesConnections(t *testing.T) {
	s := redistest.Start(t, redistest.Redis7)
	client := s.Client(t, func(o *redis.Options) { o.MaxRetries, o.DialerRetries = -1, 1 })
	s.Kill()
	assert.ErrorContains(t, client.Ping(t.Context()).Err(), "refused")
	s.Kill() // a second Kill does nothing
}

func TestRestartWhilePaused(t *testing.T) {
	s := redistest.Start(t, redistest.Redis7)
	s.Pause()
	s.Restart(t)
	require.NoError(t, s.Client(t).Ping(t.Context()).Err())
}

func TestSharedReturnsSameServer(t *testing.T) {
	s := redistest.Shared(t, redistest.Redis7)
	assert.Same(t, s, redistest.Shared(t, redistest.Redis7))
	require.NoError(t, s.Client(t).Ping(t.Context()).Err())
}

func TestStartClusterServesAllSlots(t *testing.T) {
	t.Parallel()
	c := redistest.StartCluster(t, redistest.Redis7, 3)
	require.Len(t, c.Addrs(), 3)
	client := c.Client(t)
	for _, key := range []string{"a", "b", "c", "d", "e"} {
		require.NoError(t, client.Set(t.Context(), key, "v", 0).Err())
	}
	keys := int64(0)
	for _, s := range c.Servers {
		n, err := s.Client(t).DBSize(t.Context()).Result()
		require.NoError(t, err)
		keys += n
	}
	assert.EqualValues(t, 5, keys)
}

func TestSwitchoverDeniesClusterShardsOnEveryNode(t *testing.T) {
	t.Parallel()
	c := redistest.StartCluster(t, redistest.Redis88, 2)
	replica := c.StartReplica(t, c.Servers[0])
	c.Switchover(t, replica)
	for _, s := range append(c.Servers, replica) {
		require.ErrorContains(t, s.Client(t).ClusterShards(t.Context()).Err(), "NOPERM")
	}
}

func TestSentinelClientFollowsFailover(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t)
	client := s.Client(t)
	require.NoError(t, client.Set(t.Context(), "k", "v", 0).Err())
	old, replica := s.Primary(t), s.Replica(t)

	s.Failover(t)

	assert.Same(t, replica, s.Primary(t))
	assert.Same(t, old, s.Replica(t))
	require.Eventually(t, func() bool {
		info, err := client.Info(t.Context(), "server").Result()
		return err == nil && strings.Contains(info, "tcp_port:"+port(replica.Addr()))
	}, 10*time.Second, 10*time.Millisecond)
}

func TestSentinelReplacesDeadPrimary(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t)
	old := s.Primary(t)
	old.Kill()
	s.AwaitFailover(t, old)
	assert.NotSame(t, old, s.Primary(t))
}

func TestMissingServerSkipsUnlessInCI(t *testing.T) {
	setShort(t, false)
	t.Setenv("LOCK_REDISTEST_DIR", t.TempDir())
	t.Setenv("CI", "")
	t.Run("skipped", func(t *testing.T) {
		defer func() { assert.True(t, t.Skipped()) }()
		redistest.Start(t, redistest.Valkey9)
	})
	t.Setenv("CI", "true")
	tb := &fatalTB{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		redistest.Start(tb, redistest.Valkey9)
	}()
	<-done
	assert.Contains(t, tb.msg, "bash internal/redistest/servers.sh")
}

func TestServersSkipUnderShortEvenInCI(t *testing.T) {
	setShort(t, true)
	t.Setenv("CI", "true")
	for name, start := range map[string]func(t *testing.T){
		"Start":         func(t *testing.T) { redistest.Start(t, redistest.Redis7) },
		"StartCluster":  func(t *testing.T) { redistest.StartCluster(t, redistest.Redis7, 3) },
		"StartSentinel": func(t *testing.T) { redistest.StartSentinel(t) },
		"Shared":        func(t *testing.T) { redistest.Shared(t, redistest.Redis7) },
		"SharedCluster": func(t *testing.T) { redistest.SharedCluster(t) },
		"Fetched":       func(t *testing.T) { redistest.Fetched(t, "postgres15-server") },
	} {
		t.Run(name, func(t *testing.T) {
			start(t)
			t.Error("the test was not skipped")
		})
	}
}

// setShort overrides -short until the test ends. The test must not be parallel.
func setShort(t *testing.T, short bool) {
	previous := testing.Short()
	require.NoError(t, flag.Set("test.short", strconv.FormatBool(short)))
	t.Cleanup(func() { require.NoError(t, flag.Set("test.short", strconv.FormatBool(previous))) })
}

// fatalTB records a Fatal instead of failing the test.
type fatalTB struct {
	testing.TB
	msg string
}

func (tb *fatalTB) Fatal(args ...any) {
	tb.msg = fmt.Sprint(args...)
	runtime.Goexit()
}

func TestServersScriptPrintsUsage(t *testing.T) {
	out, err := exec.Command("bash", "servers.sh", "-h").CombinedOutput()
	require.NoError(t, err)
	assert.Contains(t, string(out), "LOCK_REDISTEST_DIR")
}

func port(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }
