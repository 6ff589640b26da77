package clienttest_test

// This file runs each fault twice, with a Locker and with a plain go-redis loop,
// and compares what they cost. Both use default clients. With -v, it prints a
// row for each fault: connection attempts, commands and calls that succeed, each
// as library / plain loop. Commands include handshakes and cleanups. The cases
// in virtual time have a connection pool without a practical limit.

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
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A section is the part of *lock.Locker that the comparison uses.
type section interface {
	Do(ctx context.Context, name string, fn func(context.Context) error) error
	TryDo(ctx context.Context, name string, fn func(context.Context) error) error
}

// plainLoop is a lock as an application would write it: SET NX five times a
// second, and a script to release. It neither renews nor cleans up.
type plainLoop struct{ rdb redis.UniversalClient }

const compareAndDelete = `if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`

func (p plainLoop) TryDo(ctx context.Context, name string, fn func(context.Context) error) error {
	key, token := "lock:"+name, uuid.New().String()
	err := p.rdb.Do(ctx, "set", key, token, "px", testenv.TTL.Milliseconds(), "nx").Err()
	if err != nil {
		return err
	}
	defer p.rdb.Eval(context.WithoutCancel(ctx), compareAndDelete, []string{key}, token)
	return fn(ctx)
}

func (p plainLoop) Do(ctx context.Context, name string, fn func(context.Context) error) error {
	for p.TryDo(ctx, name, fn) != nil {
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func noWork(context.Context) error { return nil }

// cost is what a client has spent on a fault, and what it got.
type cost struct {
	dials, commands int // commands include those of handshakes
	served          int // calls that succeeded
}

// requireSmallMultiple compares the library's cost with a plain loop's. cleanup is
// an allowance for the deletes that follow commands with an unknown outcome.
func requireSmallMultiple(t *testing.T, fault string, ours, plain cost, cleanup int) {
	t.Helper()
	t.Logf("| %s | %d / %d | %d / %d | %d / %d |", fault,
		ours.dials, plain.dials, ours.commands, plain.commands, ours.served, plain.served)
	assert.LessOrEqual(t, ours.dials, 3*plain.dials+8, "connections")
	assert.LessOrEqual(t, ours.commands, 3*plain.commands+30+cleanup, "commands")
	assert.GreaterOrEqual(t, ours.served, plain.served, "calls that succeed")
}

// An outage is one client's view of a server in virtual time.
type outage struct {
	*testenv.World
	section
	t       *testing.T
	dials   atomic.Int32
	served  atomic.Int32
	before  int // commands before the fault
	cleanup int // see requireSmallMultiple
}

func newOutage(t *testing.T, inline bool, newSection func(*redis.Client) section) *outage {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // lets dials finish
	o := &outage{World: &testenv.World{Mini: redistest.Mini(t)}, t: t}
	o.Proxy = redistest.ProxyMini(t, o.Mini)
	o.Client = o.Proxy.Client(t, func(opt *redis.Options) {
		opt.ContextTimeoutEnabled = inline
		opt.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			o.dials.Add(1)
			return o.Proxy.Dial(ctx, network, addr)
		}
	})
	o.section = newSection(o.Client)
	return o
}

// connect leaves n idle connections in the client's main pool, and starts the count.
func (o *outage) connect(n int) {
	require.NoError(o.t, o.TryDo(o.t.Context(), "first", noWork))
	o.Proxy.Latency(10 * time.Millisecond)
	var all sync.WaitGroup
	for range n {
		all.Go(func() { assert.NoError(o.t, o.Client.Ping(o.t.Context()).Err()) })
	}
	all.Wait()
	o.Proxy.Latency(0)
	o.dials.Store(0)
	o.before = len(o.Proxy.Commands())
}

func (o *outage) count(err error) {
	if err == nil {
		o.served.Add(1)
	}
}

// try makes n calls of TryDo with a timeout, one every 100 ms.
func (o *outage) try(n int, name func(i int) string, timeout time.Duration) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(o.t.Context(), timeout)
			defer cancel()
			o.count(o.TryDo(ctx, name(i), func(ctx context.Context) error { return ctx.Err() }))
		})
		time.Sleep(100 * time.Millisecond)
	}
	all.Wait()
}

// wait has n goroutines call Do, each with its own name. heal ends the fault after
// 15 s.
func (o *outage) wait(n int, heal func()) {
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	time.AfterFunc(15*time.Second, heal)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { o.count(o.Do(ctx, distinct(i), noWork)) })
	}
	all.Wait()
}

func distinct(i int) string { return fmt.Sprint("n", i) }

func everything([]string) bool { return true }

const readOnly = "READONLY You can't write against a read only replica."

func TestOutageCostsLikePlainLoop(t *testing.T) {
	proxyErrors := func(o *outage) *redistest.Rule {
		return o.Proxy.On(redistest.Any(), redistest.ReplyError("ERR no upstream host"))
	}
	frozen := func(o *outage) *redistest.Rule { return o.Proxy.On(everything, redistest.HoldRequest()) }
	silent := func(n int) func(*outage) {
		return func(o *outage) {
			o.Proxy.Silence()
			o.wait(n, o.Proxy.Heal)
		}
	}
	for _, c := range []struct {
		fault  string
		idle   int // connections before the fault
		run    func(o *outage)
		served int
	}{
		{"50 deadlines pass mid-command, free locks", 1, func(o *outage) {
			o.Proxy.Latency(20 * time.Millisecond)
			o.try(50, distinct, 10*time.Millisecond)
		}, 0},
		{"50 deadlines pass mid-command, a held lock", 1, func(o *outage) {
			require.NoError(o.t, o.Mini.Set("lock:held", "another"))
			o.Proxy.Latency(60 * time.Millisecond)
			o.try(50, func(int) string { return "held" }, 10*time.Millisecond)
		}, 0},
		{"Proxy errors, 1 waiter", 1, func(o *outage) { o.wait(1, proxyErrors(o).Off) }, 1},
		{"Proxy errors, 150 Try calls", 1, func(o *outage) {
			defer proxyErrors(o).Off()
			o.cleanup = 500 // the last hundred are deleted every 2 s, for what remains of a TTL
			o.try(150, distinct, time.Second)
		}, 0},
		{"Connections reset, 1 waiter", 1, func(o *outage) {
			o.wait(1, o.Proxy.On(redistest.Any(), redistest.Refuse()).Off)
		}, 1},
		{"Frozen server, 1 waiter", 1, func(o *outage) { o.wait(1, frozen(o).Off) }, 1},
		{"Frozen server, 50 waiters", 1, func(o *outage) { o.wait(50, frozen(o).Off) }, 50},
		{"Silent machine, 1 waiter", 1, silent(1), 1},
		{"Silent machine, 50 waiters", 1, silent(50), 50},
		{"Read-only server, 1 waiter", 1, func(o *outage) {
			o.wait(1, o.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Off)
		}, 1},
		{"20 half-open connections, 1 Try call", 20, func(o *outage) {
			o.Proxy.HalfOpen()
			o.try(1, distinct, time.Minute)
		}, 1},
		{"20 connections to a former primary, 1 Try call", 20, func(o *outage) {
			o.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Times(20) // go-redis closes each
			o.try(1, distinct, time.Minute)
		}, 1},
		{"550 ms round trips in a new process, 1 Try call", 0, func(o *outage) {
			o.Proxy.Latency(550 * time.Millisecond)
			o.try(1, distinct, time.Minute)
		}, 1},
	} {
		for _, inline := range []bool{false, true} {
			t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v/%s", inline, c.fault), func(t *testing.T) {
				cleanup := 0
				measure := func(newSection func(*redis.Client) section) (spent cost) {
					synctest.Test(t, func(t *testing.T) {
						o := newOutage(t, inline, newSection)
						if c.idle > 0 {
							o.connect(c.idle)
						}
						c.run(o)
						time.Sleep(2 * testenv.TTL) // includes the cleanup
						cleanup = o.cleanup
						spent = cost{int(o.dials.Load()), len(o.Proxy.Commands()) - o.before, int(o.served.Load())}
					})
					return spent
				}
				ours := measure(func(rdb *redis.Client) section { return lock.New(rdb) })
				plain := measure(func(rdb *redis.Client) section { return plainLoop{rdb} })
				requireSmallMultiple(t, c.fault, ours, plain, cleanup)
				require.Equal(t, c.served, ours.served)
			})
		}
	}
}

// A meter is a dialer that counts what goes to each real server.
type meter struct {
	proxies map[string]*redistest.Proxy
}

func newMeter(t *testing.T, addrs ...string) *meter {
	m := &meter{proxies: map[string]*redistest.Proxy{}}
	for _, addr := range addrs {
		m.proxies[addr] = redistest.ProxyTo(t, addr)
	}
	return m
}

func (m *meter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return m.proxies[addr].Dial(ctx, network, addr)
}

func (m *meter) cost(served int) cost {
	spent := cost{served: served}
	for _, p := range m.proxies {
		spent.dials += p.Connections()
		spent.commands += len(p.Commands())
	}
	return spent
}

// namesOn returns n lock names that a primary owns.
func namesOn(t *testing.T, rdb *redis.ClusterClient, primary *redistest.Server, prefix string, n int) []string {
	var names []string
	for i := 0; len(names) < n; i++ {
		name := fmt.Sprint(prefix, i)
		node, err := rdb.MasterForKey(t.Context(), "lock:"+name)
		require.NoError(t, err)
		if node.Options().Addr == primary.Addr() {
			names = append(names, name)
		}
	}
	return names
}

// One primary freezes while 300 holders on it release. Calls to another go on.
func TestOutageOfShardCostsLikePlainLoop(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	frozen, healthy := cluster.Servers[0], cluster.Servers[1]
	for _, s := range cluster.Servers { // or the cluster would declare the shard failed
		require.NoError(t, s.Client(t).ConfigSet(t.Context(), "cluster-node-timeout", "60000").Err())
	}
	measure := func(prefix string, newSection func(redis.UniversalClient) section) cost {
		m := newMeter(t, cluster.Addrs()...)
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.Dialer, o.PoolSize = m.dial, 10 })
		s, release := newSection(rdb), make(chan struct{})
		var holding, released sync.WaitGroup
		for _, name := range namesOn(t, rdb, frozen, prefix, 300) {
			holding.Add(1)
			released.Go(func() {
				_ = s.Do(t.Context(), name, func(context.Context) error {
					holding.Done()
					<-release
					return nil
				})
			})
		}
		holding.Wait()
		served := 0
		frozen.Pause()
		close(release)
		every := time.NewTicker(100 * time.Millisecond)
		defer every.Stop()
		for _, name := range namesOn(t, rdb, healthy, prefix, 30) {
			<-every.C
			ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
			if s.TryDo(ctx, name, noWork) == nil {
				served++
			}
			cancel()
		}
		frozen.Resume()
		released.Wait()
		if l, ok := s.(*lock.Locker); ok {
			testenv.Settle(t, l)
		}
		return m.cost(served)
	}
	ours := measure("a", func(rdb redis.UniversalClient) section { return lock.New(rdb) })
	plain := measure("b", func(rdb redis.UniversalClient) section { return plainLoop{rdb} })
	requireSmallMultiple(t, "A shard freezes before 300 holders release; 30 Try calls on another", ours, plain, 0)
	require.Equal(t, 30, ours.served)
}

func TestOutageOfSentinelCostsLikePlainLoop(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinels(t, 3)
	addrs := append(s.Addrs(), s.Primary(t).Addr())
	s.All[1].Pause()
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			t.Parallel()
			measure := func(newSection func(redis.UniversalClient) section) cost {
				m := newMeter(t, addrs...)
				rdb := s.Client(t, func(o *redis.FailoverOptions) {
					o.Dialer, o.ContextTimeoutEnabled = m.dial, inline
				})
				require.NoError(t, newSection(rdb).TryDo(context.Background(), uuid.New().String(), noWork))
				return m.cost(1)
			}
			ours := measure(func(rdb redis.UniversalClient) section { return lock.New(rdb) })
			plain := measure(func(rdb redis.UniversalClient) section { return plainLoop{rdb} })
			requireSmallMultiple(t, "One Sentinel of three hangs in a new process, 1 Try call", ours, plain, 0)
		})
	}
}

func TestCleanupOnHealthyShardIgnoresFrozenOne(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.Redis7, 2)
	frozen, healthy := cluster.Servers[0], cluster.Servers[1]
	m := newMeter(t, cluster.Addrs()...)
	rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.Dialer = m.dial })
	l := lock.New(rdb, lock.WithTTL(time.Minute))
	stuck := acquireAll(t, l, namesOn(t, rdb, frozen, "a", 500)...)
	name := namesOn(t, rdb, healthy, "b", 1)[0]
	lk := testenv.Acquire(t, l, name)

	held := m.proxies[frozen.Addr()].On(everything, redistest.HoldRequest())
	require.Error(t, stuck.Release(t.Context()))
	failing := m.proxies[healthy.Addr()].On(redistest.Arg("lock:"+name), redistest.ReplyError("ERR no upstream host"))
	require.ErrorIs(t, lk.Release(t.Context()), lock.ErrUnknown)
	failing.Off()
	require.Eventually(t, func() bool { return rdb.Exists(t.Context(), "lock:"+name).Val() == 0 },
		10*time.Second, 10*time.Millisecond, "the frozen shard's cleanups would take a minute")
	held.Off()
	testenv.Settle(t, l)
}

// The hook keeps hash tags, so renewals can still be grouped by primary.
func TestRenewOnHealthyShardWithKeyHook(t *testing.T) {
	t.Parallel()
	const ttl = 3 * time.Second
	cluster := redistest.StartCluster(t, redistest.Redis7, 2)
	m := newMeter(t, cluster.Addrs()...)
	rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.Dialer = m.dial })
	rdb.AddHook(testenv.Hook(tenant))
	l := lock.New(rdb, lock.WithTTL(ttl))
	var names []string
	for i := range 10 { // {b} is on the first primary, {a} on the second
		names = append(names, fmt.Sprint(i, "{b}"), fmt.Sprint(i, "{a}"))
	}
	held := acquireAll(t, l, names...)
	frozen := m.proxies[cluster.Servers[0].Addr()].On(everything, redistest.HoldRequest())
	for _, lk := range held {
		if strings.HasSuffix(lk.Name(), "{b}") {
			<-lk.Context().Done()
		}
	}
	for _, lk := range held {
		if strings.HasSuffix(lk.Name(), "{a}") {
			require.Greater(t, time.Until(lk.Deadline()), ttl/4)
		}
	}
	frozen.Off()
	require.ErrorIs(t, held.Release(t.Context()), lock.ErrLost)
	testenv.Settle(t, l)
}
