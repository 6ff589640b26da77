package integration

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

var (
	nemesisTime = flag.Duration("nemesis", 60*time.Second, "how long to inject random faults")
	nemesisSeed = flag.Uint64("seed", 0, "random seed for the faults and the clients' options; 0 uses the clock")
)

const workers = 5

// nemesis injects faults into a world. Its random faults are all covered by the
// guarantee.
type nemesis struct {
	*world
	admin      *redis.Client // has its own connection, opened before any fault
	operator   *lock.Locker  // breaks locks
	rwOperator *lock.Locker  // breaks read-write locks
	offset     string        // the file that offsets the server's clock, if any

	replica   *redistest.Server // the target of the next switchover
	lossEnded time.Duration     // see endLoss

	storm  sync.RWMutex // read-locked during each fault; guards lulls and stalls
	lulls  []history.Window
	stalls []history.Window // of the server or of this process, which runs the proxies

	mu     sync.Mutex // guards counts
	counts map[string]int
}

func (n *nemesis) count(kind string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.counts[kind]++
}

// clientFault affects one process or its connections to Redis. It ends within about d.
type clientFault func(n *nemesis, p *process, d time.Duration)

var clientFaults = map[string]clientFault{
	"client stopped":  func(n *nemesis, p *process, d time.Duration) { n.freeze(p, d) },
	"client killed":   func(n *nemesis, p *process, _ time.Duration) { n.replace(p) },
	"connections cut": func(_ *nemesis, p *process, _ time.Duration) { p.proxy.Cut() },
	"refused": func(_ *nemesis, p *process, d time.Duration) {
		p.proxy.RefuseAll()
		p.proxy.Cut()
		time.Sleep(d)
		p.proxy.Heal()
	},
	"silent network": func(_ *nemesis, p *process, d time.Duration) {
		p.proxy.Silence()
		time.Sleep(d)
		p.proxy.Heal()
	},
	"slow network": func(_ *nemesis, p *process, d time.Duration) {
		p.proxy.Latency(d / 4)
		time.Sleep(d)
		p.proxy.Latency(0)
	},
	"half-open connections": func(_ *nemesis, p *process, _ time.Duration) { p.proxy.HalfOpen() },

	"replies dropped":    rule(commands, redistest.DropReply(), 3),
	"replies swallowed":  rule(commands, redistest.SwallowReply(), 2),
	"errors of a proxy":  rule(commands, redistest.ReplaceReply("ERR upstream request timeout"), 3),
	"refused by a proxy": rule(commands, redistest.ReplyError("ERR no upstream host"), 3),
	"requests late":      rule(commands, redistest.DelayRequest(300*time.Millisecond), 3),
	"replies late":       rule(commands, redistest.DelayReply(300*time.Millisecond), 3),
	"LOADING": rule(redistest.Cmd("EVALSHA"),
		redistest.ReplyError("LOADING Redis is loading the dataset in memory"), 3),
}

// rule returns a fault that applies a proxy action to the next few matching commands.
func rule(m redistest.Match, a redistest.Action, times int) clientFault {
	return func(_ *nemesis, p *process, d time.Duration) {
		r := p.proxy.On(m, a).Times(times)
		time.Sleep(d)
		r.Off()
	}
}

// serverFault affects the server.
type serverFault func(n *nemesis, d time.Duration)

var serverFaults = map[string]serverFault{
	"server stopped, for less than a TTL": func(n *nemesis, d time.Duration) { n.stop(d / 4) },
	"server stopped, for more":            func(n *nemesis, d time.Duration) { n.stop(300*time.Millisecond + d) },
	"server killed, appendonly": func(n *nemesis, d time.Duration) {
		n.server.Kill()
		time.Sleep(d / 4)
		n.server.Restart(n.t)
	},
	"server killed, slow restart": func(n *nemesis, d time.Duration) { n.restartSlowly(500*time.Millisecond + d) },
	"CLIENT KILL":                 func(n *nemesis, _ time.Duration) { n.do("client", "kill", "type", "normal") },
	"KILL pubsub":                 func(n *nemesis, _ time.Duration) { n.do("client", "kill", "type", "pubsub") },
	"CLIENT PAUSE": func(n *nemesis, d time.Duration) {
		n.do("client", "pause", d.Milliseconds(), "all")
		time.Sleep(d)
	},
	"locks broken": func(n *nemesis, d time.Duration) {
		ctx, cancel := context.WithTimeout(context.Background(), d)
		defer cancel()
		for _, name := range n.config.Kept {
			_ = n.operator.Break(ctx, name, "the nemesis") // the server may be down
		}
		for _, name := range n.config.KeptReadWrite {
			_ = n.rwOperator.Break(ctx, name, "the nemesis")
		}
	},
	"SCRIPT FLUSH": func(n *nemesis, _ time.Duration) { n.do("script", "flush") },
	"BUSY": func(n *nemesis, d time.Duration) {
		if n.replica != nil {
			// A replica that gets BUSY in reply to PSYNC falls back to SYNC. Its
			// replication ID and offset are then wrong, and a switchover never ends.
			awaitSync(n.t, n.server, n.replica)
		}
		// Redis replies BUSY only once per 100,000 Lua instructions. Without the
		// inner loop, the script may end before that on a busy machine.
		n.do("eval", `
			local function now() local t = redis.call('TIME') return t[1] * 1000000 + t[2] end
			local till = now() + ARGV[1]
			while now() < till do for _ = 1, 100000 do end end`, 0, (d / 2).Microseconds())
	},
	"OOM": func(n *nemesis, d time.Duration) {
		n.do("config", "set", "maxmemory", "1")
		time.Sleep(d / 2)
		n.do("config", "set", "maxmemory", "0")
	},
	"NOREPLICAS": func(n *nemesis, d time.Duration) {
		n.do("config", "set", "min-replicas-to-write", "2")
		time.Sleep(d / 2)
		n.do("config", "set", "min-replicas-to-write", "0")
	},
	"switchover by FAILOVER":  func(n *nemesis, _ time.Duration) { n.switchPrimary(failoverCommand) },
	"switchover by REPLICAOF": func(n *nemesis, _ time.Duration) { n.switchPrimary(manualSwitch) },
}

// switchPrimary swaps the primary and its replica without losing data.
func (n *nemesis) switchPrimary(promote switchover) {
	old, next := n.server, n.replica
	// A full resync restarts the replica's AOF. Until that is rewritten, killing
	// the promoted server would lose data.
	awaitSync(n.t, old, next)
	awaitField(n.t, next, "aof_rewrite_scheduled", "0")
	awaitField(n.t, next, "aof_rewrite_in_progress", "0")
	promote(n.t, old, next)
	n.moveAddress(next)
	n.replica = old
	_ = n.admin.Close()
	n.connectAdmin()
}

func (n *nemesis) connectAdmin() {
	n.admin = n.server.Client(n.t, func(o *redis.Options) {
		o.PoolSize, o.MaxRetries, o.ReadTimeout = 1, -1, adminTimeout
	})
}

func (n *nemesis) stop(d time.Duration) {
	n.server.Pause()
	time.Sleep(d)
	n.server.Resume()
}

// restartSlowly kills the server, which then loads its data for d.
func (n *nemesis) restartSlowly(d time.Duration) {
	finish := n.server.RestartSlowly(n.t)
	time.Sleep(d)
	finish()
}

func newNemesis(w *world) *nemesis {
	n := &nemesis{world: w, counts: map[string]int{}}
	n.connectAdmin()
	rdb := w.server.Client(w.t, func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) { return w.dialPrimary(ctx) }
	})
	n.operator = lock.New(rdb)
	_, n.rwOperator = rwlock.New(rdb)
	if w.config.Permits > 0 {
		n.operator = semaphore.New(rdb, w.config.Permits)
	}
	n.do("ping")
	return n
}

// do runs an admin command. A server that waits for its disk, as under appendfsync, may
// take seconds to reply.
func (n *nemesis) do(args ...any) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := n.admin.Do(ctx, args...).Err()
	// Retry once if a fault killed the connection.
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		err = n.admin.Do(ctx, args...).Err()
	}
	if err != nil && !errors.Is(err, redis.Nil) {
		n.t.Errorf("%v: %v", args, err)
	}
}

// rounds returns how often the rarest of so many kinds of fault has occurred.
func (n *nemesis) rounds(kinds int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.counts) < kinds {
		return 0
	}
	return slices.Min(slices.Collect(maps.Values(n.counts)))
}

func (w *world) grantCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.grants
}

// replace kills a worker and starts another.
func (n *nemesis) replace(p *process) {
	n.kill(p)
	n.spawn()
}

// randomWorker returns a random live worker.
func (n *nemesis) randomWorker(rng *rand.Rand) *process {
	n.world.mu.Lock()
	defer n.world.mu.Unlock()
	var alive []*process
	for _, p := range n.workers {
		select {
		case <-p.gone:
		default:
			alive = append(alive, p)
		}
	}
	return alive[rng.IntN(len(alive))]
}

// injectFaults injects faults until ctx ends, in rounds of every kind in random order.
func injectFaults[F any](
	ctx context.Context, n *nemesis, rng *rand.Rand, faults map[string]F, inject func(f F, d time.Duration),
) {
	for ctx.Err() == nil && !n.t.Failed() {
		kinds := slices.Sorted(maps.Keys(faults))
		rng.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		for _, kind := range kinds {
			if ctx.Err() != nil || n.t.Failed() {
				return
			}
			func() {
				n.storm.RLock()
				defer n.storm.RUnlock() // also if the fault fails the test
				inject(faults[kind], time.Duration(20+rng.IntN(300))*time.Millisecond)
			}()
			n.count(kind)
			time.Sleep(time.Duration(rng.IntN(180)) * time.Millisecond)
		}
	}
}

// logProgress logs the progress every minute.
func (w *world) logProgress(ctx context.Context) {
	begin := time.Now()
	for minute := time.NewTicker(time.Minute); ; {
		select {
		case <-minute.C:
			w.mu.Lock()
			w.t.Logf("%v: %d grants, %d workers", time.Since(begin).Round(time.Second), w.grants, w.last)
			w.mu.Unlock()
		case <-ctx.Done():
			minute.Stop()
			return
		}
	}
}

// saveHistory writes a history to a file that outlives the test, and returns its path.
func saveHistory(t *testing.T, events []history.Event, seed uint64) string {
	f, err := os.Create(filepath.Join(os.TempDir(), fmt.Sprintf("nemesis-%d.json.gz", seed)))
	require.NoError(t, err)
	z := gzip.NewWriter(f)
	lines := json.NewEncoder(z)
	for _, e := range events {
		require.NoError(t, lines.Encode(e))
	}
	require.NoError(t, z.Close())
	require.NoError(t, f.Close())
	return f.Name()
}

func TestNemesis(t *testing.T) { runNemesis(t, *nemesisTime, 0) }

func TestNemesisOfASemaphore(t *testing.T) { runNemesis(t, *nemesisTime/2, 3) }

// runNemesis injects faults that lose no data, under basic and strict Lockers with different TTLs.
func runNemesis(t *testing.T, lasts time.Duration, permits int) {
	// With always, a crash loses no write even on a slow disk, so it can explain no overlap.
	args := slices.Concat(nemesisArgs,
		[]string{"--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-min-size", "8mb"})
	w := nemesisWorld(t, permits, args)
	// The third server is down throughout. A prime length lets these meet every hook and TTL.
	w.strict = []bool{false, true, false, false, true, false, true}
	w.ttls = []time.Duration{200 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second}
	n := newNemesis(w)
	n.replica = startReplica(t, w.server, args...)
	rounds := 1
	if lasts >= time.Minute {
		rounds = 20
	}
	n.run(lasts, rounds, clientFaults, serverFaults)
}

// nemesisArgs are the server arguments that serverFaults need.
var nemesisArgs = []string{"--maxmemory-policy", "noeviction", "--busy-reply-threshold", "50"}

// nemesisWorld returns a world whose workers acquire and claim locks and read-write locks or,
// if permits is positive, semaphores. They also use WithLinger, and send bursts of calls with
// deadlines and other limits of 1 ms to 1 s.
func nemesisWorld(t *testing.T, permits int, args []string) *world {
	seed := *nemesisSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("-seed %d", seed)
	names := strings.Fields("a b c d e f g h i j k l m n o p q r s t u v w x")
	several := 3
	if permits > 0 {
		names, several = names[:len(names)/permits], 0
	}
	w := newWorld(t, worker.Config{
		Permits: permits, Names: names, Kept: []string{"k1", "k2", "k3", "k4"}, TTL: 2 * time.Second,
		Handoffs: 0, Goroutines: 16, MaxHold: time.Millisecond, Seed: seed, Several: several, Claims: true,
		DrawClient: true, MixedLimits: true, Hurried: "hurried",
	}, args...)
	w.hooks = []string{"", "meddles", "", "traces", "textifies"}
	if permits == 0 {
		w.config.ReadWrite = strings.Fields("rw1 rw2 rw3 rw4 rw5 rw6")
		w.config.KeptReadWrite = strings.Fields("krw1 krw2 krw3 krw4")
		w.config.HurriedReadWrite = "hurried-rw"
		w.lingers = []time.Duration{
			time.Nanosecond, 100 * time.Microsecond, 500 * time.Microsecond, time.Millisecond,
			2 * time.Millisecond, 5 * time.Millisecond, 20 * time.Millisecond,
		}
	}
	return w
}

// run starts the workers, and injects random faults for the given time, and until each has
// occurred in so many rounds. Then it checks the history.
func (n *nemesis) run(
	lasts time.Duration, rounds int, ofClients map[string]clientFault, ofServer map[string]serverFault,
) {
	t, w, seed := n.t, n.world, n.config.Seed
	for range workers {
		w.spawn()
	}
	ctx, cancel := context.WithTimeout(context.Background(), lasts+2*time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	faults, end := len(ofClients)+len(ofServer), time.Now().Add(lasts)
	wg.Go(func() { // a slow machine gets extra time to complete the rounds
		defer cancel()
		pollUntil(lasts+2*time.Minute, func() bool {
			return ctx.Err() != nil || time.Now().After(end) && n.rounds(faults) >= rounds
		})
	})
	for i := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, i+1))
		wg.Go(func() {
			defer cancel() // a failure stops all of them
			injectFaults(ctx, n, rng, ofClients, func(f clientFault, d time.Duration) {
				f(n, n.randomWorker(rng), 2*d)
			})
		})
	}
	wg.Go(func() {
		defer cancel()
		rng := rand.New(rand.NewPCG(seed, 0))
		injectFaults(ctx, n, rng, ofServer, func(f serverFault, d time.Duration) { f(n, d) })
	})
	wg.Go(func() { w.logProgress(ctx) })
	wg.Go(func() { n.lullRepeatedly(ctx) })
	wg.Wait()
	for _, p := range w.workers {
		p.proxy.Latency(0)
		p.proxy.Heal()
	}
	n.lull()
	w.awaitEveryKind()
	defer debug.SetGCPercent(debug.SetGCPercent(25)) // halves the memory that the check needs
	stopped := history.Now()
	events := w.finish()
	conditions := w.conditions()
	conditions.Progress = n.progress(stopped)
	r := history.Check(events, conditions)
	var kinds []string
	for kind, times := range n.counts {
		kinds = append(kinds, fmt.Sprintf("%s %d", kind, times))
	}
	slices.Sort(kinds)
	t.Logf("%v: %v\n%s", lasts, r, strings.Join(kinds, ", "))
	w.assertShortCalls(events)
	w.requireNoViolations(r, events)
	if lasts >= time.Minute {
		assert.GreaterOrEqual(t, r.Changes, 3_000) // a busy machine reaches a third of an idle one's rate
	}
	assert.Equal(t, w.config.Permits == 0, r.Lingered > 0, "grants of lingering leases")
	w.assertMix(r)
	t.Logf("%d calls met no fault; the server or the proxies stalled %d times in lulls", r.Undisturbed, len(n.stalls))
	assert.GreaterOrEqual(t, n.rounds(faults), rounds)
	w.requireNoKeys()
}
