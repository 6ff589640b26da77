package integration

// This file silences the machine of a primary: neither old nor new connections
// get a reply.

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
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
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
)

var defaultClients = flag.Bool("default-clients", false, "use go-redis's defaults, with which holders lose locks")

// replicated is a primary that owns the keys tagged {k}, its replica, and the failover
// mechanism.
type replicated struct {
	primary, replica *redistest.Server
	colocated        []*redistest.Server // other servers on the primary's machine
	// client returns a client with the timeouts of docs/replication.md.
	client func(t *testing.T) redis.UniversalClient
	// connect points a worker's configuration at the servers.
	connect func(c *worker.Config)
	// demote makes a former primary a replica again.
	demote func(old, next *redistest.Server)
}

// topologies start servers that fail over in about three seconds.
var topologies = map[string]func(t *testing.T) *replicated{
	"cluster":  replicatedCluster,
	"Sentinel": replicatedSentinel,
}

func replicatedCluster(t *testing.T) *replicated {
	c := redistest.StartCluster(t, redistest.Redis7, 3)
	primary := serverOf(t, c, "{k}")
	replica := addReplica(t, c, primary)
	for _, s := range append([]*redistest.Server{replica}, c.Servers...) {
		ask(t, s, "CONFIG", "SET", "cluster-node-timeout", "1200", "cluster-replica-validity-factor", "0")
	}
	seed := c.Servers[(slices.Index(c.Servers, primary)+1)%len(c.Servers)]
	return &replicated{
		primary: primary, replica: replica,
		client: func(t *testing.T) redis.UniversalClient {
			return c.Client(t, func(o *redis.ClusterOptions) {
				if !*defaultClients {
					o.DialTimeout, o.ReadTimeout, o.DialerRetries = time.Second, time.Second, 1
				}
			})
		},
		connect: func(config *worker.Config) { config.Addr, config.Cluster = seed.Addr(), true },
		demote:  func(_, _ *redistest.Server) {}, // the node learns it from the others
	}
}

func replicatedSentinel(t *testing.T) *replicated {
	s := redistest.StartSentinels(t, 3)
	for _, sentinel := range s.All { // one failover can follow another after twice that time
		ask(t, sentinel, "SENTINEL", "SET", redistest.SentinelName, "failover-timeout", "2000")
	}
	// That leaves one candidate, so that no split vote delays a failover.
	ask(t, s.All[2], "SENTINEL", "SET", redistest.SentinelName, "quorum", "3")
	used := s.All[1]
	return &replicated{
		primary: s.Primary(t), replica: s.Replica(t), colocated: []*redistest.Server{used},
		client: func(t *testing.T) redis.UniversalClient {
			return s.Client(t, func(o *redis.FailoverOptions) {
				o.SentinelAddrs = []string{used.Addr()} // it learns of the others from this one
				if !*defaultClients {
					o.Dialer = (&net.Dialer{Timeout: time.Second}).DialContext
					o.ReadTimeout, o.DialerRetries, o.MaxRetries = time.Second, 1, -1
				}
			})
		},
		connect: func(config *worker.Config) {
			config.Addr, config.Sentinel = strings.Join(s.Addrs(), ","), redistest.SentinelName
		},
		demote: func(old, next *redistest.Server) { replicate(t, next, old) }, // Sentinel would take ten seconds
	}
}

// An outage is a way in which a machine stops replying.
type outage func(*redistest.Server, testing.TB)

var outages = map[string]outage{
	"silent": (*redistest.Server).Silence,
	"hung":   func(s *redistest.Server, _ testing.TB) { s.Pause() }, // its kernel still accepts connections
}

// silence silences the primary's machine, and returns a function that resumes it.
func (r *replicated) silence(t *testing.T) (resume func()) { return r.stop(t, outages["silent"]) }

// stop begins an outage of the primary's machine, and returns a function that ends it.
func (r *replicated) stop(t *testing.T, begin outage) (resume func()) {
	machine := append([]*redistest.Server{r.primary}, r.colocated...)
	var all sync.WaitGroup
	for _, s := range machine {
		all.Go(func() { begin(s, t) })
	}
	all.Wait()
	return func() {
		for _, s := range machine {
			s.Resume()
		}
	}
}

// interrupt silences the primary's machine for about d, and reports whether the
// replica has taken over. If that may have begun, the silence lasts until it has,
// and interrupt returns when the former primary is a replica with all data.
func (r *replicated) interrupt(t *testing.T, d time.Duration) (failedOver bool) {
	awaitSync(t, r.primary, r.replica)
	began := time.Now()
	resume := r.silence(t)
	if sleep(d - time.Since(began)); time.Since(began) < untilFailover {
		resume()
		return false
	}
	awaitField(t, r.replica, "role", "master")
	sleep(time.Second) // clients find the new primary while the old one is silent
	resume()
	r.primary, r.replica = r.replica, r.primary
	r.demote(r.replica, r.primary)
	awaitField(t, r.replica, "role", "slave")
	awaitSync(t, r.primary, r.replica)
	return true
}

// untilFailover is a little less than the silence after which a failover may begin.
const untilFailover = 800 * time.Millisecond

// openIdle leaves up to n idle connections in the client's main pool, and a third as
// many in its pipeline pool.
func openIdle(t *testing.T, rdb redis.UniversalClient, n int) {
	block := []any{"blpop", "{k}none", 0.02}
	var busy sync.WaitGroup
	for range n {
		busy.Go(func() { _ = rdb.Do(t.Context(), block...).Err() })
	}
	for range n / 3 {
		busy.Go(func() {
			pipe := rdb.Pipeline()
			pipe.Do(t.Context(), block...)
			_, _ = pipe.Exec(t.Context())
		})
	}
	busy.Wait()
}

// A silent machine drops packets instead of refusing connections, as it does after losing power. A hung
// machine still accepts connections, but never replies. Thirty clients hold locks with a TTL of 10 s when
// the primary's machine goes silent or hangs. With Sentinel, the Sentinel that the clients are using fails
// with the primary. The failover takes 1.6 to 3 s, and ten clients ask for a free lock.
//
// Each cell has the result for a silent machine, and then for a hung one:
//
//	Topology  Client settings  Locks lost of 30  Free locks acquired within
//	Cluster   recommended      0 / 0             3.3 s / 3.1 s
//	Cluster   default          10 / 10           27 s / 8.2 s
//	Sentinel  recommended      0 / 0             3.4 s / 4.0 s
//	Sentinel  default          30 / 30           41 s / 50 s
//
// The servers were Redis 7.0, and shared two cores of a 2 GHz Intel Xeon with the clients. The command is:
//
//	go -C integration test . -v -run HoldersSurviveSilentMachine
//
// For the default settings, add -default-clients, which makes the test fail.
func TestHoldersSurviveSilentMachine(t *testing.T) {
	for name, start := range topologies {
		for state, begin := range outages {
			t.Run(name+"/"+state, func(t *testing.T) { holdThroughOutage(t, start(t), begin) })
		}
	}
}

// Thirty processes hold a lock each, at all phases of their renewal cycles, and each has up to ten
// idle connections in its main pool.
func holdThroughOutage(t *testing.T, r *replicated, begin outage) {
	const holders, ttl = 30, 10 * time.Second
	var held []*lock.Lock
	var lockers []*lock.Locker
	for i := range holders {
		rdb := r.client(t)
		openIdle(t, rdb, []int{0, 2, 10, 10}[i%4])
		l := lock.New(rdb, lock.WithTTL(ttl))
		lk, err := l.Acquire(t.Context(), fmt.Sprint("{k}", i))
		require.NoError(t, err)
		held, lockers = append(held, lk), append(lockers, l)
		sleep(ttl / 3 / holders)
	}
	awaitSync(t, r.primary, r.replica)
	began := time.Now()
	defer r.stop(t, begin)()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var waiters sync.WaitGroup
	var longest atomic.Int64
	for i, l := range lockers[:holders/3] { // the others send only renewals
		waiters.Go(func() {
			assert.NoError(t, l.Do(ctx, fmt.Sprint("{k}free", i), func(context.Context) error { return nil }))
			longest.Store(int64(time.Since(began)))
		})
	}
	awaitField(t, r.replica, "role", "master")
	failover := time.Since(began)
	waiters.Wait()
	sleep(ttl - time.Since(began))

	lost := 0
	for _, lk := range held {
		if lk.Release(t.Context()) != nil {
			lost++
		}
	}
	wait := time.Duration(longest.Load())
	t.Logf("failover after %.1f s; %d of %d locks lost; free locks acquired within %.1f s",
		failover.Seconds(), lost, holders, wait.Seconds())
	require.Zero(t, lost)
	require.Less(t, wait, failover+5*time.Second)
}

// silentWorld starts a topology and returns a world around it. All names are on
// the primary.
func silentWorld(t *testing.T, start func(*testing.T) *replicated, config worker.Config) (*nemesis, *replicated) {
	r := start(t)
	r.connect(&config)
	config.Names, config.Kept = strings.Fields("{k}a {k}b {k}c {k}d"), []string{"{k}1", "{k}2"}
	n := &nemesis{world: worldOf(t, config, nil), counts: map[string]int{}}
	n.keys = func(ctx context.Context) ([]string, error) { return keysOf(ctx, r.primary.Client(t)) }
	return n, r
}

// silentFaults runs the cases in which a silent primary is replaced.
func silentFaults(t *testing.T) {
	for _, name := range []string{"cluster", "Sentinel"} {
		fc := faultCase{fault: name + ": the machine of a primary goes silent", overlap: true}
		t.Run(fc.fault, func(t *testing.T) {
			n, r := silentWorld(t, topologies[name], fc.config())
			fc.inject = func(*nemesis) {
				require.True(t, r.interrupt(t, untilFailover))
				n.endLoss()
				n.awaitGrants()
			}
			n.runCase(fc)
		})
	}
}

// awaitGrants waits until workers are granted locks again.
func (n *nemesis) awaitGrants() {
	before := n.grantCount()
	assert.True(n.t, pollUntil(recoveryTimeout, func() bool { return n.grantCount() > before+100 }), "no progress")
}

// Machines go silent, briefly or until they are replaced, while workers are
// stopped and killed. Only a failover may lose a lock.
func TestNemesisOfSilentMachines(t *testing.T) {
	for name, start := range topologies {
		t.Run(name, func(t *testing.T) {
			seed := *nemesisSeed
			if seed == 0 {
				seed = uint64(time.Now().UnixNano())
			}
			t.Logf("-seed %d", seed)
			n, r := silentWorld(t, start, worker.Config{
				TTL: 2 * time.Second, Goroutines: 8, MaxHold: time.Millisecond, Clock: true, Several: 3, Seed: seed,
				Claims: true, ReadWrite: strings.Fields("{k}rw1 {k}rw2 {k}rw3"),
				KeptReadWrite: strings.Fields("{k}krw1 {k}krw2"),
			})
			n.ttls = []time.Duration{500 * time.Millisecond, time.Second, 2 * time.Second}
			for range workers {
				n.spawn()
			}
			n.awaitWorkers()

			var failovers []history.Window
			machineFaults := map[string]time.Duration{
				"machine silent": untilFailover / 3, "machine replaced": untilFailover,
			}
			workerFaults := map[string]clientFault{
				"client stopped": clientFaults["client stopped"], "client killed": clientFaults["client killed"],
			}
			ctx, cancel := context.WithTimeout(t.Context(), max(*nemesisTime/6, 20*time.Second))
			defer cancel()
			var all sync.WaitGroup
			all.Go(func() {
				rng := rand.New(rand.NewPCG(seed, 1))
				injectFaults(ctx, n, rng, workerFaults, func(f clientFault, d time.Duration) {
					f(n, n.randomWorker(rng), 2*d)
					sleep(10 * d)
				})
			})
			injectFaults(ctx, n, rand.New(rand.NewPCG(seed, 0)), machineFaults, func(least, d time.Duration) {
				if from := history.Now(); r.interrupt(t, least+d) {
					failovers = append(failovers, history.Window{From: from, To: history.Now()})
				}
				n.awaitGrants()
			})
			all.Wait()
			n.awaitEveryKind()

			events, conditions := n.finish(), n.conditions()
			conditions.Lossy = append(conditions.Lossy, failovers...)
			report := history.Check(events, conditions)
			t.Logf("%v\n%v", report, n.counts)
			n.requireNoViolations(report, events)
			n.assertMix(report)
			require.NotEmpty(t, failovers)
			n.requireNoKeys()
		})
	}
}
