package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// A routing sets options that change where a cluster client sends a command.
type routing struct {
	name  string
	apply func(*redis.ClusterOptions)
}

var routings = []routing{
	{"default", func(*redis.ClusterOptions) {}},
	{"ReadOnly", func(o *redis.ClusterOptions) { o.ReadOnly = true }},
	{"RouteByLatency", func(o *redis.ClusterOptions) {
		o.RouteByLatency, o.RouteByLatencyTolerance = true, time.Second
	}},
	{"RouteRandomly", func(o *redis.ClusterOptions) { o.RouteRandomly, o.Protocol = true, 2 }},
	{"DisableRoutingPolicies", func(o *redis.ClusterOptions) { o.ReadOnly, o.DisableRoutingPolicies = true, true }},
	{"MaxRedirects", func(o *redis.ClusterOptions) { o.MaxRedirects = -1 }},
	{"ClientSideCache", func(o *redis.ClusterOptions) { o.ClientSideCacheConfig = &redis.ClientSideCacheConfig{} }},
	{"NewClient", func(o *redis.ClusterOptions) {
		o.ReadOnly = true
		o.NewClient = func(node *redis.Options) *redis.Client {
			node.ContextTimeoutEnabled = true
			return redis.NewClient(node)
		}
	}},
}

// shardTag is a hash tag in the first half of the slots.
const shardTag = "{b}"

// shard is the first of a cluster's two primaries, and its replica.
type shard struct {
	cluster          *redistest.Cluster
	primary, replica *redistest.Server
}

// onShards runs test with a new shard of each kind of server.
func onShards(t *testing.T, test func(t *testing.T, s shard)) {
	onClusterKinds(t, func(t *testing.T, kind redistest.Kind) {
		cluster := startCalmCluster(t, kind, 2)
		s := shard{cluster, cluster.Servers[0], cluster.StartReplica(t, cluster.Servers[0])}
		require.NoError(t, s.replica.Client(t).ConfigSet(t.Context(), "cluster-node-timeout", "60000").Err())
		for _, server := range cluster.Servers { // a replica is listed once it has an offset
			rdb := server.Client(t)
			require.Eventually(t, func() bool {
				return strings.Contains(fmt.Sprint(rdb.Do(t.Context(), "CLUSTER", "SLOTS").Val()), portOf(s.replica))
			}, time.Minute, 10*time.Millisecond)
		}
		test(t, s)
	})
}

func portOf(s *redistest.Server) string {
	_, port, _ := net.SplitHostPort(s.Addr())
	return port
}

// client returns a client that has loaded the slot map, and that will not load it
// again unless something tells it to.
func (s shard) client(t *testing.T, opts ...func(*redis.ClusterOptions)) *redis.ClusterClient {
	rdb := s.cluster.Client(t, append(opts, func(o *redis.ClusterOptions) {
		o.ClusterStateReloadInterval = time.Hour
	})...)
	require.NoError(t, rdb.Del(t.Context(), shardTag).Err())
	return rdb
}

// onShard returns a Locker whose keys are on the shard, and begin with prefix.
func onShard(rdb redis.UniversalClient, prefix string, opts ...lock.Option) *lock.Locker {
	return lock.New(rdb, lock.WithPrefix(shardTag+prefix), lock.WithTTL(time.Minute)).With(opts...)
}

// holdMany acquires enough locks for their renewals to share a pipeline. It
// returns a function that waits until each has been renewed, and releases it.
func holdMany(t *testing.T, l *lock.Locker) (requireRenewed func()) {
	const ttl = 9 * time.Second
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprint("held", i))
	}
	locks := testenv.Must(l.With(lock.WithTTL(ttl)).AcquireAll(t.Context(), names))
	return func() {
		renewed := time.Now().Add(testenv.Validity(ttl))
		assert.Eventually(t, func() bool {
			return !slices.ContainsFunc(locks, func(lk *lock.Lock) bool { return lk.Deadline().Before(renewed) })
		}, ttl, 10*time.Millisecond, "not renewed: %s", l.Key(""))
		assert.NoError(t, locks.Release(t.Context()), l.Key(""))
	}
}

// Each call has a client of its own, so it is the first to meet the former primary.
func TestCallsFollowClusterSwitchover(t *testing.T) {
	onShards(t, func(t *testing.T, s shard) {
		ctx := t.Context()
		var calls []func()
		for _, r := range routings {
			add := func(call string, prepare func(l *lock.Locker) func() error) {
				run := prepare(onShard(s.client(t, r.apply), r.name+call))
				calls = append(calls, func() { assert.NoError(t, run(), "%s, %s", r.name, call) })
			}
			calls = append(calls, holdMany(t, onShard(s.client(t, r.apply), r.name)))
			add("Release", func(l *lock.Locker) func() error {
				lk := testenv.Acquire(t, l, "n")
				return func() error { return lk.Release(ctx) }
			})
			add("ReleaseClaim", func(l *lock.Locker) func() error {
				testenv.Must(l.Claim(ctx, "n", "token", time.Hour))
				return func() error {
					err := l.ReleaseClaim(ctx, "n", "token")
					if !errors.Is(err, lock.ErrUnknown) {
						return err
					}
					// A slow reply makes the outcome unknown, but the retry must have freed the lock.
					assert.ErrorContains(t, err, "the token no longer holds the lock")
					return l.Do(testenv.Within(t), "n", noWork)
				}
			})
			add("WithReplicas", func(l *lock.Locker) func() error {
				return func() error { return l.With(lock.WithReplicas(1)).Do(testenv.Within(t), "n", noWork) }
			})
			add("Waiter", func(l *lock.Locker) func() error {
				other := lock.New(s.client(t), lock.WithKey(l.Key), lock.WithTTL(time.Minute))
				lk, done := testenv.Acquire(t, other, "n"), make(chan error, 1)
				go func() { done <- l.Do(testenv.Within(t), "n", noWork) }()
				awaitQueued(t, other, "n")
				return func() error { return errors.Join(lk.Release(ctx), <-done) }
			})
			if r.name == "MaxRedirects" { // a call that does not retry reports the redirect
				continue
			}
			add("TryDo", func(l *lock.Locker) func() error {
				return func() error { return l.With(lock.WithFencing()).TryDo(ctx, "n", noWork) }
			})
			add("Inspect", func(l *lock.Locker) func() error {
				return func() error { _, err := l.Inspect(ctx, "n"); return err }
			})
		}
		s.cluster.Switchover(t, s.replica)
		slowest(len(calls), func(i int) { calls[i]() })
	})
}

func TestLocksSurviveClusterFailover(t *testing.T) {
	onShards(t, func(t *testing.T, s shard) {
		var checks []func()
		for _, r := range routings {
			checks = append(checks, holdMany(t, onShard(s.client(t, r.apply), r.name)))
		}
		s.primary.AwaitReplica(t)
		s.primary.Kill()
		require.NoError(t, s.replica.Client(t).Do(t.Context(), "CLUSTER", "FAILOVER", "TAKEOVER").Err())
		slowest(len(checks), func(i int) { checks[i]() })
	})
}

// The former primary has stopped replicating, so it lacks the claims and still
// has a lock that was released.
func TestLaggingFormerPrimaryGivesNoVerdict(t *testing.T) {
	onShards(t, func(t *testing.T, s shard) {
		ctx, readOnly := t.Context(), routings[1].apply
		stale := func() *lock.Locker { return onShard(s.client(t, readOnly), "") }
		releases, extends, tries, inspects := stale(), stale(), stale(), stale()
		testenv.Must(stale().Claim(ctx, "freed", "token", time.Hour))
		reads := s.client(t, readOnly)
		require.NoError(t, lock.Fence(1).Set(ctx, reads, shardTag+"value", "old"))
		s.cluster.Switchover(t, s.replica)
		require.NoError(t, s.primary.Client(t).ConfigSet(ctx, "masterauth", "wrong").Err())
		require.NoError(t, s.replica.Client(t).ClientKillByFilter(ctx, "TYPE", "replica").Err())
		current := onShard(s.client(t), "")
		require.NoError(t, current.ReleaseClaim(ctx, "freed", "token"))
		for _, name := range []string{"released", "extended"} {
			testenv.Must(current.Claim(ctx, name, "token", time.Hour))
		}

		assert.NoError(t, releases.ReleaseClaim(ctx, "released", "token"))
		assert.False(t, testenv.Must(current.Inspect(ctx, "released")).Held)
		_, err := extends.ExtendClaim(ctx, "extended", "token", time.Hour)
		assert.NoError(t, err)
		_, err = tries.TryClaim(ctx, "freed", "other", time.Hour)
		assert.NoError(t, err)
		info, err := inspects.Inspect(ctx, "extended")
		assert.NoError(t, err)
		assert.True(t, info.Held)
		require.NoError(t, lock.Fence(1).Set(ctx, s.client(t), shardTag+"value", "new"))
		assert.Equal(t, "new", testenv.Must(lock.Fence(1).Get(ctx, reads, shardTag+"value").Result()))
	})
}

// isProbe matches a PTTL, also if a script runs it.
func isProbe(args []string) bool { return slices.Contains(args, "pttl") }

// All idle connections to the primary are half-open. A probe that went to the
// replica or the cache would find none of them.
func TestProbesReachPrimary(t *testing.T) {
	onShards(t, func(t *testing.T, s shard) {
		slowest(len(routings), func(i int) {
			proxy := redistest.ProxyTo(t, s.primary.Addr())
			rdb := s.client(t, routings[i].apply, func(o *redis.ClusterOptions) {
				o.PoolSize = 20
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if addr == s.primary.Addr() {
						return proxy.Dial(ctx, network, addr)
					}
					return new(net.Dialer).DialContext(ctx, network, addr)
				}
			})
			l := onShard(rdb, routings[i].name)
			lk := testenv.Must(l.Acquire(t.Context(), "n"))
			slowest(10, func(int) { _ = rdb.Do(t.Context(), "BLPOP", shardTag, 0.5).Err() })
			proxy.HalfOpen()
			probes := proxy.On(isProbe, redistest.Watch())
			if err := lk.Release(t.Context()); err != nil { // a busy machine may need more time
				assert.ErrorIs(t, err, lock.ErrUnknown, routings[i].name)
			}
			assert.NoError(t, l.Wait(testenv.Within(t)), routings[i].name)
			assert.Positive(t, probes.Hits(), routings[i].name)
			assert.Zero(t, s.primary.Client(t).Exists(t.Context(), l.Key("n")).Val(), routings[i].name)
		})
	})
}

// isStray reports whether cmd should not have been sent to addr.
func (s shard) isStray(cmd redis.Cmder, addr string) bool {
	switch cmd.Name() {
	case "hello", "client", "readonly", "ping", "cluster", "command": // go-redis's own
		return false
	case "time":
		return addr != s.primary.Addr()
	}
	return addr == s.replica.Addr()
}

// A slot migration makes Inspect read the keys one by one.
func TestReadsReachPrimary(t *testing.T) {
	onShards(t, func(t *testing.T, s shard) {
		ctx := t.Context()
		holder := onShard(s.client(t), "", lock.WithFencing())
		testenv.Must(holder.Claim(ctx, "n", "", time.Hour))
		newMigration(t, s.cluster, shardTag).begin(t)
		var strays sync.Map
		for _, r := range routings {
			rdb := s.cluster.Client(t, r.apply)
			rdb.OnNewNode(func(node *redis.Client) {
				node.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
					if s.isStray(cmd, node.Options().Addr) {
						strays.Store(r.name+" "+cmd.Name(), true)
					}
					return send()
				}))
			})
			l := onShard(rdb, "")
			for range 5 {
				assert.EqualValues(t, 1, testenv.Must(l.Inspect(ctx, "n")).Fence, r.name)
				for _, err := range l.List(ctx, "*") {
					assert.NoError(t, err, r.name)
				}
				_, err := lock.NewStore(rdb).(*redisstore.Store).QueueLength(ctx, driver.Key{Queue: "{c}"}, 0)
				assert.NoError(t, err, r.name)
				assert.NoError(t, semaphore.Resize(ctx, rdb, "{c}", 2), r.name)
				assert.NoError(t, rdb.Del(ctx, "{c}").Err())
				assert.NoError(t, fencedRead(ctx, rdb, "{c}value"), r.name)
			}
		}
		for stray := range strays.Range {
			t.Errorf("sent to another node: %s", stray)
		}
	})
}

// NewUniversalClient returns a cluster client for Sentinel with these options.
func TestLocksSurviveSentinelFailoverWithClusterClient(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t)
	var checks []func()
	for name, o := range map[string]redis.UniversalOptions{
		"IsClusterMode":  {IsClusterMode: true},
		"ReadOnly":       {IsClusterMode: true, ReadOnly: true},
		"RouteByLatency": {RouteByLatency: true, DB: 1},
		"RouteRandomly":  {RouteRandomly: true, MaxRetries: -1},
	} {
		o.MasterName, o.Addrs = redistest.SentinelName, s.Addrs()
		rdb := redis.NewUniversalClient(&o)
		t.Cleanup(func() { _ = rdb.Close() })
		checks = append(checks, holdMany(t, onShard(rdb, name)))
	}
	old := s.Primary(t)
	old.AwaitReplica(t)
	old.Kill()
	s.AwaitFailover(t, old)
	slowest(len(checks), func(i int) { checks[i]() })
}

// Such a client dials only replicas, and go-redis does not reveal that.
func TestReplicaOnlySentinelClientGivesNoVerdict(t *testing.T) {
	t.Parallel()
	s, ctx := redistest.StartSentinel(t), t.Context()
	testenv.Must(lock.New(s.Client(t)).Claim(ctx, "held", "token", time.Hour))
	require.NoError(t, lock.Fence(1).Set(ctx, s.Client(t), "value", "v"))
	s.Primary(t).AwaitReplica(t)
	replica := s.Client(t, func(o *redis.FailoverOptions) { o.ReplicaOnly = true })
	assert.ErrorContains(t, fencedRead(ctx, replica, "value"), "READONLY", "although it has this fence")
	l := lock.New(replica)
	for _, name := range []string{"held", "free"} {
		_, claimErr := l.TryClaim(ctx, name, "other", time.Hour)
		_, inspectErr := l.Inspect(ctx, name)
		releaseErr := l.ReleaseClaim(ctx, name, "other")
		for _, err := range []error{l.TryDo(ctx, name, noWork), claimErr, inspectErr, releaseErr} {
			assert.ErrorContains(t, err, "READONLY", name)
			assert.NotErrorIs(t, err, lock.ErrHeld, name)
			assert.NotErrorIs(t, err, lock.ErrLost, name)
		}
	}
}

func TestClusterReadOnlyClientUsesPrimary(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.ReadOnly, o.RouteRandomly = true, true })
	l := lock.New(rdb, lock.WithFencing())
	for i := range 20 {
		lk := testenv.Acquire(t, l, fmt.Sprint("replica-", i))
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
		require.False(t, lk.Valid())
	}
}
