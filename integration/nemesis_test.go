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
	"github.com/lock/lock/semaphore"
)

var (
	nemesisTime = flag.Duration("nemesis", 60*time.Second, "how long faults are made at random")
	nemesisSeed = flag.Uint64("seed", 0, "of the faults; 0: one by the clock")
)

const workers = 5

// nemesis makes faults on the safe rows: those after which one holder at a time is promised.
type nemesis struct {
	*world
	admin    *redis.Client // with a connection of its own, from before anything is broken
	operator *lock.Locker  // breaks locks
	offset   string        // the file that moves the server's clock, if there is one

	replica   *redistest.Server // the target of the next switchover
	lossEnded time.Duration     // see endLoss

	mu     sync.Mutex // guards counts
	counts map[string]int
}

func (n *nemesis) count(kind string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.counts[kind]++
}

// ofClients are faults of one process, or of its way to Redis. They end within about d.
var ofClients = map[string]func(n *nemesis, p *process, d time.Duration){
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
	"replies lost":          rule(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.DropReply(), 3),
	"replies gone":          rule(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.SwallowReply(), 2),
	"connections forgotten": func(_ *nemesis, p *process, _ time.Duration) { p.proxy.HalfOpen() },
	"errors of a proxy":     rule(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.ReplaceReply("ERR upstream request timeout"), 3),
	"refused by a proxy":    rule(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.ReplyError("ERR no upstream host"), 3),
	"requests late":         rule(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.DelayRequest(300*time.Millisecond), 3),
	"replies late":          rule(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.DelayReply(300*time.Millisecond), 3),
	"refused by text":       rule(redistest.Cmd("EVALSHA"), redistest.ReplyError("LOADING Redis is loading the dataset in memory"), 3),
}

// rule makes the next few commands go wrong in one way.
func rule(m redistest.Match, a redistest.Action, times int) func(*nemesis, *process, time.Duration) {
	return func(_ *nemesis, p *process, d time.Duration) {
		r := p.proxy.On(m, a).Times(times)
		time.Sleep(d)
		r.Off()
	}
}

// ofServer are faults of the server.
var ofServer = map[string]func(n *nemesis, d time.Duration){
	"server stopped, for less than a TTL": func(n *nemesis, d time.Duration) { n.stop(d / 4) },
	"server stopped, for more":            func(n *nemesis, d time.Duration) { n.stop(300*time.Millisecond + d) },
	"server killed, appendonly": func(n *nemesis, d time.Duration) {
		n.server.Kill()
		time.Sleep(d / 4)
		n.server.Restart(n.t)
	},
	"CLIENT KILL":  func(n *nemesis, _ time.Duration) { n.do("client", "kill", "type", "normal") },
	"KILL pubsub":  func(n *nemesis, _ time.Duration) { n.do("client", "kill", "type", "pubsub") },
	"CLIENT PAUSE": func(n *nemesis, d time.Duration) { n.do("client", "pause", d.Milliseconds(), "all"); time.Sleep(d) },
	"locks broken": func(n *nemesis, d time.Duration) {
		ctx, cancel := context.WithTimeout(context.Background(), d)
		defer cancel()
		for _, name := range n.config.Kept {
			_ = n.operator.Break(ctx, name, "the nemesis") // the server may be away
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

func newNemesis(w *world) *nemesis {
	n := &nemesis{world: w, counts: map[string]int{}}
	n.connectAdmin()
	rdb := w.server.Client(w.t, func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) { return w.dialPrimary(ctx) }
	})
	n.operator = lock.New(rdb)
	if w.config.Places > 0 {
		n.operator = semaphore.New(rdb, w.config.Places)
	}
	n.do("ping")
	return n
}

// do asks the server something. A server that waits for its disk, as appendfsync does, may take seconds to answer.
func (n *nemesis) do(args ...any) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := n.admin.Do(ctx, args...).Err()
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) { // it was killed meanwhile
		err = n.admin.Do(ctx, args...).Err()
	}
	if err != nil && !errors.Is(err, redis.Nil) {
		n.t.Errorf("%v: %v", args, err)
	}
}

// rounds returns how often the rarest kind of fault has occurred.
func (n *nemesis) rounds() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.counts) < len(ofClients)+len(ofServer) {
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

// alive returns a worker at random.
func (n *nemesis) alive(rnd *rand.Rand) *process {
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
	return alive[rnd.IntN(len(alive))]
}

// rage makes faults until ctx ends: each kind once, in random order, again and again.
func rage[F any](n *nemesis, ctx context.Context, rnd *rand.Rand, faults map[string]F, make func(f F, d time.Duration)) {
	for ctx.Err() == nil && !n.t.Failed() { // if it has failed, more is of no use
		kinds := slices.Sorted(maps.Keys(faults))
		rnd.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		for _, kind := range kinds {
			if ctx.Err() != nil || n.t.Failed() {
				return
			}
			make(faults[kind], time.Duration(20+rnd.IntN(300))*time.Millisecond)
			n.count(kind)
			time.Sleep(time.Duration(rnd.IntN(180)) * time.Millisecond)
		}
	}
}

// tell shows how far it is, each minute (with -v).
func (w *world) tell(ctx context.Context) {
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

// keep writes a history to a file that outlives the test, and returns its name.
func keep(t *testing.T, events []history.Event, seed uint64) string {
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

func TestNemesis(t *testing.T) { underNemesis(t, *nemesisTime, 0) }

func TestNemesisOfASemaphore(t *testing.T) { underNemesis(t, *nemesisTime/2, 3) }

// underNemesis has workers take locks or, with places, semaphores, while faults are made for that long.
func underNemesis(t *testing.T, lasts time.Duration, places int) {
	seed := *nemesisSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("-seed %d", seed)
	names := strings.Fields("a b c d e f g h i j k l m n o p q r s t u v w x")
	several := 3
	if places > 0 {
		names, several = names[:len(names)/places], 0
	}
	args := []string{
		"--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-min-size", "8mb",
		"--maxmemory-policy", "noeviction", "--busy-reply-threshold", "50",
	}
	w := newWorld(t, worker.Config{Places: places, Names: names, Kept: []string{"k1", "k2", "k3", "k4"}, TTL: 2 * time.Second, Handoffs: 0, Goroutines: 16, Stay: time.Millisecond, Seed: seed, Several: several},
		args...)
	w.hooks = []string{"", "meddles", "", "traces", "textifies"}
	w.ttls = []time.Duration{200 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second}
	n := newNemesis(w)
	n.replica = startReplica(t, w.server, args...)
	for range workers {
		w.spawn()
	}
	ctx, cancel := context.WithTimeout(context.Background(), lasts+2*time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	rounds, end := 1, time.Now().Add(lasts)
	if lasts >= time.Minute {
		rounds = 20
	}
	wg.Go(func() { // a slow machine gets extra time to complete the rounds
		defer cancel()
		pollUntil(lasts+2*time.Minute, func() bool {
			return ctx.Err() != nil || time.Now().After(end) && n.rounds() >= rounds
		})
	})
	for i := range uint64(2) {
		rnd := rand.New(rand.NewPCG(seed, i+1))
		wg.Go(func() {
			defer cancel() // if one has failed, all end
			rage(n, ctx, rnd, ofClients, func(f func(*nemesis, *process, time.Duration), d time.Duration) { f(n, n.alive(rnd), 2*d) })
		})
	}
	wg.Go(func() {
		defer cancel()
		rage(n, ctx, rand.New(rand.NewPCG(seed, 0)), ofServer, func(f func(*nemesis, time.Duration), d time.Duration) { f(n, d) })
	})
	wg.Go(func() { w.tell(ctx) })
	wg.Wait()
	for _, p := range w.workers {
		p.proxy.Latency(0)
		p.proxy.Heal()
	}
	healed := w.grantCount()
	assert.True(t, pollUntil(recoveryTimeout, func() bool { return w.grantCount() > healed+100 }),
		"no progress after the last fault")
	events := w.finish()
	r := history.Check(events, w.conditions())
	var kinds []string
	for kind, times := range n.counts {
		kinds = append(kinds, fmt.Sprintf("%s %d", kind, times))
	}
	slices.Sort(kinds)
	t.Logf("%v: %v\n%s", lasts, r, strings.Join(kinds, ", "))
	w.requireNoViolations(r, events)
	if lasts >= time.Minute {
		assert.GreaterOrEqual(t, r.Changes, 3_000) // a machine that has other work makes a third of what a quiet one does
	}
	assert.GreaterOrEqual(t, n.rounds(), rounds)
	w.requireNoKeys()
}
