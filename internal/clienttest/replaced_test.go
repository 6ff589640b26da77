package clienttest_test

// This file checks that locks follow a cluster's failover while the old primary hangs, or keeps
// replying because it does not know that it has been replaced.

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// The tests of another package can delay a call past any limit, so the checks set this flag
// only in runs that have the machine to themselves. A test that depends on it must match
// timed_tests in .ci/checks.
var timed = flag.Bool("timed", false, "also check how soon calls resume after a cluster's failover")

// failingShard is the part of a cluster that has a test's locks.
type failingShard struct {
	t                *testing.T
	cluster          *redistest.Cluster
	primary, replica *redistest.Server
	ttl              time.Duration // also the grace period
	partitioned      bool          // only the primary's own machine can reach it
	defaultTimeouts  bool          // the clients have only the README's options

	prepared, finished sync.WaitGroup // count the users
	failed, replaced   chan struct{}  // closed once the primary is
	promoted           time.Time      // when the replica took over; set before replaced is closed
}

// newFailingShard starts a cluster in which every node has the given settings.
func newFailingShard(
	t *testing.T, kind redistest.Kind, replicas int, ttl time.Duration, settings string,
) *failingShard {
	cluster := redistest.StartCluster(t, kind, 3)
	s := &failingShard{
		t: t, cluster: cluster, primary: cluster.Servers[1], ttl: ttl,
		failed: make(chan struct{}), replaced: make(chan struct{}),
	}
	node := testenv.Must(cluster.Client(t).MasterForKey(t.Context(), "{app}"))
	require.Equal(t, s.primary.Addr(), node.Options().Addr)
	nodes := slices.Clone(cluster.Servers)
	for range replicas {
		s.replica = cluster.StartReplica(t, s.primary)
		nodes = append(nodes, s.replica)
	}
	for _, node := range nodes {
		admin := node.Client(t)
		for pair := range slices.Chunk(strings.Fields("cluster-node-timeout 500 "+settings), 2) {
			require.NoError(t, admin.ConfigSet(t.Context(), pair[0], pair[1]).Err())
		}
		// A split vote would delay the failover. So would an early one.
		require.NoError(t, admin.ConfigSet(t.Context(), "cluster-replica-no-failover", "yes").Err())
	}
	require.NoError(t, s.primary.Client(t).ConfigRewrite(t.Context()).Err()) // for its restart
	return s
}

// awaitState waits until a node reports the given state of the cluster.
func (s *failingShard) awaitState(node *redis.Client, state string) {
	assert.Eventually(s.t, func() bool {
		return strings.Contains(node.ClusterInfo(s.t.Context()).Val(), "cluster_state:"+state)
	}, time.Minute, 10*time.Millisecond, state)
}

// user is one process. It has a client of its own, so no other reloads its slot map.
type user struct {
	*failingShard
	name      string
	rdb       *redis.ClusterClient
	kind      lockerKind
	locker    *lock.Locker
	grace     time.Duration // the Locker's grace period
	staleMaps *atomic.Int64 // how often the old primary has supplied the map since it was replaced
}

// newUser returns a user whose client has the timeouts of docs/replication.md, but
// reloads its map only once a minute. The old primary is its first address.
func (s *failingShard) newUser(name string, kind lockerKind) *user {
	u := &user{failingShard: s, name: name, kind: kind, staleMaps: new(atomic.Int64)}
	u.rdb = s.cluster.Client(s.t, func(o *redis.ClusterOptions) {
		o.Addrs[0], o.Addrs[1] = o.Addrs[1], o.Addrs[0]
		o.ContextTimeoutEnabled = true
		if !s.defaultTimeouts {
			o.DialTimeout, o.ReadTimeout, o.DialerRetries = time.Second, time.Second, 1
		}
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			var dialer net.Dialer
			if s.partitioned && addr == s.primary.Addr() {
				dialer.LocalAddr = s.primary.Source()
			}
			return dialer.DialContext(ctx, network, addr)
		}
	})
	u.rdb.OnNewNode(func(node *redis.Client) {
		if node.Options().Addr == s.primary.Addr() {
			node.AddHook(testenv.Hook(u.countStaleMaps))
		}
	})
	u.locker = kind(u)
	return u
}

func (u *user) countStaleMaps(_ context.Context, cmd redis.Cmder, send func() error) error {
	err := send()
	select {
	case <-u.replaced:
		if err == nil && cmd.Name() == "cluster" {
			u.staleMaps.Add(1)
		}
	default:
	}
	return err
}

// options returns those of a Locker whose names no other user has.
func (u *user) options(more ...lock.Option) []lock.Option {
	return append(more, lock.WithPrefix("{app}:"+u.name+":"), lock.WithTTL(u.ttl), lock.WithMaxWait(3*u.ttl),
		lock.WithLogger(slog.New(slog.DiscardHandler)))
}

// awaitFault returns once the primary has failed.
func (u *user) awaitFault() {
	u.prepared.Done()
	<-u.failed
}

// reloadPeriod is the library's pause between reloads, and a waiter's between attempts.
const reloadPeriod = 500*time.Millisecond + sched.MaxDelay

// checkResumed checks the result of a call that has just returned. Redis 8, Valkey and a
// partitioned node can supply their outdated slot map, and go-redis asks a random node.
// Each time that it asks that one, the call waits for another reload.
func (u *user) checkResumed(err error) {
	returned := time.Now()
	<-u.replaced
	took, stale := returned.Sub(u.promoted)-u.grace, time.Duration(u.staleMaps.Load())
	u.t.Logf("%s: resumed after %v, with %d outdated maps", u.name, took.Round(time.Millisecond), stale)
	if assert.NoError(u.t, err, u.name) && *timed {
		assert.Less(u.t, took, 2*time.Second+stale*reloadPeriod, u.name)
	}
}

// A lockerKind returns u's Locker.
type lockerKind func(u *user) *lock.Locker

func basicLocker(u *user) *lock.Locker { return lock.New(u.rdb, u.options()...) }

var lockerKinds = map[string]lockerKind{
	"basic":    basicLocker,
	"wrapped":  func(u *user) *lock.Locker { return lock.New(&houseClient{u.rdb}, u.options()...) },
	"replicas": func(u *user) *lock.Locker { return lock.New(u.rdb, u.options(withReplica)...) },
	"majority": func(u *user) *lock.Locker {
		u.grace = u.ttl
		return lock.New(u.rdb, u.options(lock.WithMajority(3), lock.WithGracePeriod(u.grace))...)
	},
	"semaphore": func(u *user) *lock.Locker { return semaphore.New(u.rdb, 1, u.options()...) },
	"writer": func(u *user) *lock.Locker {
		_, write := rwlock.New(u.rdb, u.options()...)
		return write
	},
}

// A use is what a process does around the fault. It must call awaitFault once.
type use func(u *user)

// holdThroughFault holds two locks until a TTL after the fault.
func holdThroughFault(u *user) {
	held, err := u.locker.AcquireAll(u.t.Context(), []string{"a", "b"})
	u.awaitFault()
	if assert.NoError(u.t, err, u.name) {
		select {
		case <-time.After(u.ttl):
		case <-held.Context().Done():
		}
		assert.NoError(u.t, held.Release(u.t.Context()), u.name)
	}
}

// callEarlier loads u's slot map, and lets the grace period of a first use pass.
func (u *user) callEarlier() {
	assert.NoError(u.t, u.locker.Do(u.t.Context(), "earlier", succeed), u.name)
}

// callDuringFault makes a call that waits through the failover.
func callDuringFault(call func(context.Context, *lock.Locker) error) use {
	return func(u *user) {
		u.callEarlier()
		u.awaitFault()
		u.checkResumed(call(u.t.Context(), u.locker))
	}
}

var doDuringFault = callDuringFault(func(ctx context.Context, l *lock.Locker) error { return l.Do(ctx, "a", succeed) })

var uses = map[string]use{
	"hold": holdThroughFault,
	"Do":   doDuringFault,
	"DoAll": callDuringFault(func(ctx context.Context, l *lock.Locker) error {
		return l.DoAll(ctx, []string{"a", "b"}, succeed)
	}),
	"Claim": callDuringFault(func(ctx context.Context, l *lock.Locker) error {
		_, err := l.Claim(ctx, "a", "", time.Second)
		return err
	}),
	"ExtendClaim": extendClaim,
	"idle TryDo": func(u *user) {
		u.callEarlier()
		u.awaitFault()
		<-u.replaced
		u.checkResumed(u.repeat(func(ctx context.Context) error { return u.locker.TryDo(ctx, "a", succeed) }))
	},
	"new process": func(u *user) {
		u.newUser(u.name, u.kind).callEarlier()
		u.awaitFault()
		u.checkResumed(u.locker.Do(u.t.Context(), "a", succeed))
	},
	"queued waiter": waitForHolder,
}

// extendClaim extends a claim after the failover. With a grace period, that fails
// until the claim has expired.
func extendClaim(u *user) {
	ttl := cmp.Or(u.grace, time.Minute)
	claim, err := u.locker.Claim(u.t.Context(), "a", "", ttl)
	assert.NoError(u.t, err, u.name)
	u.awaitFault()
	<-u.replaced
	err = u.repeat(func(ctx context.Context) error {
		_, err := u.locker.ExtendClaim(ctx, "a", claim.Token, ttl)
		return err
	})
	if u.grace > 0 && assert.ErrorIs(u.t, err, lock.ErrLost, u.name) {
		err = nil
	}
	u.checkResumed(err)
}

// waitForHolder waits for a lock that another process releases after the failover.
func waitForHolder(u *user) {
	ctx, holder := u.t.Context(), u.newUser(u.name, u.kind)
	holder.staleMaps = u.staleMaps // they delay the waiter too
	held, err := holder.locker.Acquire(ctx, "a")
	u.finished.Go(func() { u.checkResumed(u.locker.Do(ctx, "a", succeed)) })
	u.awaitFault()
	if assert.NoError(u.t, err, u.name) {
		<-u.replaced
		assert.NoError(u.t, u.repeat(func(ctx context.Context) error { return held.Extend(ctx, u.ttl) }), u.name)
		assert.NoError(u.t, held.Release(ctx), u.name)
	}
}

// repeat makes a call that does not wait until it succeeds, for up to three TTLs.
func (u *user) repeat(call func(context.Context) error) (err error) {
	for tick, end := time.Tick(100*time.Millisecond), time.Now().Add(3*u.ttl); time.Now().Before(end); <-tick {
		if err = call(u.t.Context()); err == nil || errors.Is(err, lock.ErrLost) {
			break
		}
	}
	return err
}

// run injects a fault under each use of each kind of Locker, and ends it when they are done.
func (s *failingShard) run(fault func(testing.TB) (end func()), kinds map[string]lockerKind, uses map[string]use) {
	t, admin := s.t, s.replica.Client(s.t)
	for kindName, kind := range kinds {
		for name, use := range uses {
			u := s.newUser(kindName+"/"+name, kind)
			s.prepared.Add(1)
			s.finished.Go(func() { use(u) })
		}
	}
	s.prepared.Wait()
	s.primary.AwaitReplica(t)
	end := fault(t)
	close(s.failed)
	assert.NoError(t, admin.ConfigSet(t.Context(), "cluster-replica-no-failover", "no").Err())
	assert.Eventually(t, func() bool {
		return strings.Contains(admin.Info(t.Context(), "replication").Val(), "role:master")
	}, time.Minute, 10*time.Millisecond, "the promotion")
	s.promoted = time.Now()
	close(s.replaced)
	s.finished.Wait()
	end()
}

// This is the quick part of TestLocksLeaveLoadingPrimary, which runs on every commit.
func TestHolderSurvivesSlowRestart(t *testing.T) {
	s := newFailingShard(t, redistest.Redis7, 1, 4*time.Second, "")
	s.run(s.primary.RestartSlowly, map[string]lockerKind{"basic": basicLocker},
		map[string]use{"hold": holdThroughFault, "Do": doDuringFault})
}

// With these settings, a node that is down begins to run scripts.
const readsWhenDown = "cluster-allow-reads-when-down yes cluster-require-full-coverage no"

const shardTTL = 8 * time.Second

func TestLocksLeaveLoadingPrimary(t *testing.T) {
	for reply, settings := range map[string]string{"CLUSTERDOWN": "", "LOADING": readsWhenDown} {
		var wg sync.WaitGroup // the cases mostly wait, but parallel tests would disturb their timing
		for _, kind := range redistest.Kinds() {
			wg.Go(func() {
				t.Run(fmt.Sprint(reply, "/", kind), func(t *testing.T) {
					s := newFailingShard(t, kind, 2, shardTTL, settings)
					s.run(s.primary.RestartSlowly, lockerKinds, uses)
				})
			})
		}
		wg.Wait()
	}
}

// About a quarter of the holders ask the hung primary for the slot map. They would lose
// their locks if they waited for a whole ReadTimeout.
func TestLocksLeaveHungPrimary(t *testing.T) {
	holders := map[string]use{}
	for i := range 12 {
		holders[fmt.Sprint("hold", i)] = holdThroughFault
	}
	kinds := map[string]lockerKind{"basic": askOnce(basicLocker), "wrapped": askOnce(lockerKinds["wrapped"])}
	var wg sync.WaitGroup
	for _, kind := range redistest.Kinds() {
		wg.Go(func() {
			t.Run(fmt.Sprint(kind), func(t *testing.T) {
				s := newFailingShard(t, kind, 1, shardTTL, "")
				s.defaultTimeouts = true
				s.run(s.hang, kinds, holders)
			})
		})
	}
	wg.Wait()
}

// askOnce lets a client ask the failed primary for the slot map only once. Otherwise about
// one holder in a hundred would pick that node at random until its lock is lost.
func askOnce(kind lockerKind) lockerKind {
	return func(u *user) *lock.Locker {
		var asked atomic.Bool
		hook := testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
			select {
			case <-u.failed:
				if cmd.Name() == "cluster" && asked.Swap(true) {
					return io.EOF
				}
			default:
			}
			return send()
		})
		u.rdb.OnNewNode(func(node *redis.Client) {
			if node.Options().Addr == u.primary.Addr() {
				node.AddHook(hook)
			}
		})
		return kind(u)
	}
}

func (s *failingShard) hang(testing.TB) (resume func()) {
	s.primary.Pause()
	return s.primary.Resume
}

// Without a replica, the cluster is down until the other nodes clear the primary's FAIL
// flag. A client that has reloaded its map meanwhile waits for that too.
func TestLocksReturnToPrimaryWithoutReplica(t *testing.T) {
	s := newFailingShard(t, redistest.Redis7, 0, shardTTL, "")
	u, peer := s.newUser("basic", basicLocker), s.cluster.Servers[0].Client(t)
	held := testenv.Must(u.locker.Acquire(t.Context(), "held"))
	require.NoError(t, s.primary.Client(t).Save(t.Context()).Err())
	finish := s.primary.RestartSlowly(t)
	s.awaitState(peer, "fail")
	require.Error(t, u.locker.TryDo(t.Context(), "a", succeed))
	finish()
	s.awaitState(peer, "ok")
	require.NoError(t, u.locker.Do(t.Context(), "a", succeed))
	require.NoError(t, held.Extend(t.Context(), shardTTL))
	testenv.Release(t, held)
}

// partition takes the other nodes from the primary, but not its clients. It waits until the
// primary has noticed, because an earlier promotion would make two writable primaries.
func (s *failingShard) partition(tb testing.TB) (heal func()) {
	dialer := net.Dialer{LocalAddr: s.primary.Source()}
	local := s.primary.Client(tb, func(o *redis.Options) { o.Dialer = dialer.DialContext })
	heal = s.primary.Partition(tb)
	s.awaitState(local, "fail")
	return heal
}

func TestLocksLeavePartitionedPrimary(t *testing.T) {
	for _, kind := range []redistest.Kind{redistest.Redis7, redistest.Valkey9} {
		var wg sync.WaitGroup
		for name, settings := range map[string]string{
			"default": "", "reads": readsWhenDown,
			"min-replicas": readsWhenDown + " min-replicas-to-write 1 min-replicas-max-lag 1",
		} {
			wg.Go(func() {
				t.Run(fmt.Sprint(kind, "/", name), func(t *testing.T) {
					redistest.Isolate(t, func() {
						s := newFailingShard(t, kind, 2, shardTTL, settings)
						s.partitioned = true
						s.run(s.partition, lockerKinds, uses)
					})
				})
			})
		}
		wg.Wait()
	}
}
