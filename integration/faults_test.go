package integration

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
)

// faultCase is one row of the fault table: a fault, and whether the guarantee covers it.
type faultCase struct {
	fault  string
	args   []string // server arguments
	inject func(n *nemesis)
	// overlap marks a fault outside the guarantee. Two holders may overlap until the
	// first is notified, and clock fencing must protect the resource.
	overlap     bool
	wantErrors  []string               // errors that the workers must report
	clock       bool                   // the server's clock is adjustable
	pool        int                    // each worker's pool size
	sql         bool                   // the registers are in SQLite
	network     bool                   // each worker has a network namespace; implies SQLite registers
	mustOverlap bool                   // an overlap is required; Kept are held under long leases
	configure   func(c *worker.Config) // adjusts the workers' configuration
}

const faultTTL = 600 * time.Millisecond

func sleep(d time.Duration) { time.Sleep(d) }

// onAllProxies applies f to every worker's proxy.
func onAllProxies(f func(p *redistest.Proxy)) func(n *nemesis) {
	return func(n *nemesis) {
		for _, p := range n.workers {
			f(p.proxy)
		}
	}
}

// onCommands applies a proxy action to the given number of commands of each worker.
func onCommands(m redistest.Match, a redistest.Action, times int) func(n *nemesis) {
	return func(n *nemesis) {
		var rules []*redistest.Rule
		for _, p := range n.workers {
			rules = append(rules, p.proxy.On(m, a).Times(times))
		}
		sleep(time.Second)
		for _, r := range rules {
			require.Positive(n.t, r.Hits())
		}
	}
}

// withSetting changes a server setting for a second.
func withSetting(name, value, after string) func(n *nemesis) {
	return func(n *nemesis) {
		n.do("config", "set", name, value)
		sleep(time.Second)
		n.do("config", "set", name, after)
	}
}

// endLoss marks the end of a lossy fault: leases granted from now on must not
// overlap each other. Without it, the fault ends when inject returns.
func (n *nemesis) endLoss() { n.lossEnded = history.Now() }

func flushAll(n *nemesis) {
	n.do("flushall")
	n.endLoss()
	sleep(time.Second)
}

// calm does nothing for a second.
func calm(*nemesis) { sleep(time.Second) }

// withHook adds the named hook to the workers' clients.
func withHook(name string) func(c *worker.Config) { return func(c *worker.Config) { c.Hook = name } }

// withClockFencing keeps the workers' fences rising if Redis loses the counters.
func withClockFencing(c *worker.Config) { c.Clock = true }

var commands = redistest.Cmd("SET", "EVALSHA", "EVAL")

// Scripts that replace a key with an expiring list.
const (
	listFor300ms = "redis.call('del', KEYS[1]) redis.call('rpush', KEYS[1], 'x') redis.call('pexpire', KEYS[1], 300)"
	listFor500ms = "redis.call('del', KEYS[1]) redis.call('rpush', KEYS[1], 'x') redis.call('pexpire', KEYS[1], 500)"
)

var faultCases = []faultCase{
	{fault: "nothing", inject: calm},
	{
		// With always, the crash loses no write even on a slow disk, so no overlap is accepted.
		fault: "kill -9 of Redis, appendonly (fsync always)",
		args:  []string{"--appendonly", "yes", "--appendfsync", "always"},
		inject: func(n *nemesis) {
			n.server.Kill()
			n.server.Restart(n.t)
		},
	},
	{
		fault: "kill -9 of Redis without persistence", configure: withClockFencing,
		inject: func(n *nemesis) { n.restartEmpty(0) },
	},
	{
		fault: "kill -9 of Redis, back to a snapshot", configure: withClockFencing,
		inject: func(n *nemesis) { n.restartFromSnapshot(faultTTL / 3) },
	},
	{
		// Such a Locker cannot tell the restart from a first start.
		fault: "kill -9 of Redis without persistence, and a new client", overlap: true,
		inject: func(n *nemesis) {
			n.server.Restart(n.t)
			n.endLoss()
			n.spawn()
			n.outlastPause()
		},
	},
	{fault: "SIGSTOP of Redis for less than the TTL", inject: func(n *nemesis) { n.stop(faultTTL / 3) }},
	{fault: "SIGSTOP of Redis for more than the TTL", inject: func(n *nemesis) { n.stop(faultTTL * 3 / 2) }},
	{fault: "SIGSTOP of a client for more than the TTL", inject: func(n *nemesis) {
		n.freeze(n.workers[0], faultTTL*3/2)
	}},
	{fault: "SIGKILL of a client", inject: func(n *nemesis) { n.replace(n.workers[0]); sleep(time.Second) }},
	{fault: "FLUSHALL", overlap: true, inject: flushAll},
	{fault: "SCRIPT FLUSH", inject: expectErrorReply("NOSCRIPT", func(n *nemesis) {
		n.do("script", "flush")
		sleep(time.Second)
	})},
	{fault: "DEL of the key by a third party", overlap: true, inject: func(n *nemesis) {
		for range 10 {
			for _, name := range n.names() {
				n.do("del", "lock:"+name)
			}
			sleep(faultTTL / 10)
		}
	}},
	{fault: "overwrite of the key by a third party", overlap: true, inject: func(n *nemesis) {
		for _, name := range n.names() {
			n.do("set", "lock:"+name, "another", "px", 300)
		}
		n.endLoss()
		sleep(time.Second)
	}},
	{fault: "wrong type at the key", wantErrors: []string{"WRONGTYPE"}, overlap: true, inject: func(n *nemesis) {
		for _, name := range n.names() {
			n.do("eval", listFor300ms, 1, "lock:"+name)
		}
		n.endLoss()
		sleep(time.Second)
	}},
	{
		fault: "wrong type at the fence counter", wantErrors: []string{"WRONGTYPE"}, overlap: true,
		inject: func(n *nemesis) {
			for _, name := range n.names() {
				key := "fence:{lock:" + name + "}:" + name
				n.do("eval", listFor500ms, 1, key)
			}
			sleep(time.Second)
		},
	},
	{fault: "READONLY: demoted to an orphaned replica", wantErrors: []string{"READONLY"}, inject: func(n *nemesis) {
		n.do("replicaof", "127.0.0.1", "1") // nothing to sync from, so the data stays
		sleep(time.Second)
		n.do("replicaof", "no", "one")
	}},
	{fault: "NOAUTH", wantErrors: []string{"NOAUTH"}, inject: func(n *nemesis) {
		n.do("config", "set", "requirepass", "secret")
		n.do("client", "kill", "type", "normal")
		sleep(time.Second)
		n.do("config", "set", "requirepass", "")
	}},
	{
		fault: "NOPERM: commands", wantErrors: []string{"acquire NOPERM", "release NOPERM"},
		inject: acl("-evalsha -eval", "+evalsha +eval"),
	},
	{fault: "NOPERM: keys", wantErrors: []string{"acquire NOPERM"}, inject: acl("resetkeys", "~*")},
	{fault: "NOPERM: channels", inject: acl("resetchannels", "&*")},
	{fault: "OOM, noeviction", wantErrors: []string{"OOM"}, inject: withSetting("maxmemory", "1", "0")},
	{
		fault: "eviction, allkeys-lru", overlap: true, args: []string{"--maxmemory-policy", "allkeys-lru"},
		inject: withSetting("maxmemory", "1", "0"),
	},
	{fault: "NOREPLICAS", wantErrors: []string{"NOREPLICAS"}, inject: withSetting("min-replicas-to-write", "1", "0")},
	{
		// As above, always keeps the crash from losing a write.
		fault:      "LOADING: a restart that takes more than the TTL",
		args:       []string{"--appendonly", "yes", "--appendfsync", "always"},
		wantErrors: []string{"LOADING"},
		inject:     func(n *nemesis) { n.restartSlowly(faultTTL * 2) },
	},
	{fault: "BUSY: a slow script", args: []string{"--busy-reply-threshold", "50"},
		inject: expectErrorReply("BUSY", func(n *nemesis) { serverFaults["BUSY"](n, faultTTL) })},
	{fault: "CLIENT KILL", inject: func(n *nemesis) {
		for range 10 {
			n.do("client", "kill", "type", "normal")
			n.do("client", "kill", "type", "pubsub")
			sleep(faultTTL / 10)
		}
	}},
	{fault: "CLIENT PAUSE", inject: func(n *nemesis) { serverFaults["CLIENT PAUSE"](n, faultTTL/2) }},
	{fault: "maxclients", inject: func(n *nemesis) {
		n.do("config", "set", "maxclients", "1")
		onAllProxies(func(p *redistest.Proxy) { p.Cut() })(n)
		sleep(time.Second)
		n.do("config", "set", "maxclients", "10000")
	}},
	{fault: "pool of one connection, for eight goroutines", pool: 1, inject: func(*nemesis) { sleep(time.Second) }},
	{fault: "SIGSTOP of a client, the register in SQLite", sql: true, inject: func(n *nemesis) {
		n.freeze(n.workers[0], faultTTL*3/2)
	}},
	{fault: "FLUSHALL, the register in SQLite", sql: true, overlap: true, inject: flushAll},
	{fault: "slow link: 100 ms", inject: func(n *nemesis) {
		onAllProxies(func(p *redistest.Proxy) { p.Latency(100 * time.Millisecond) })(n)
		sleep(time.Second)
		onAllProxies(func(p *redistest.Proxy) { p.Latency(0) })(n)
	}},
	{fault: "connections silenced, then cut", inject: func(n *nemesis) {
		onAllProxies(func(p *redistest.Proxy) { p.Silence() })(n)
		sleep(faultTTL / 2)
		onAllProxies(func(p *redistest.Proxy) { p.Cut(); p.Heal() })(n)
		sleep(faultTTL / 2)
	}},
	{fault: "silent network, for more than the TTL", inject: func(n *nemesis) {
		onAllProxies(func(p *redistest.Proxy) { p.Silence() })(n)
		sleep(faultTTL * 3 / 2)
		onAllProxies(func(p *redistest.Proxy) { p.Heal() })(n)
	}},
	{fault: "partition of one process", inject: func(n *nemesis) {
		n.workers[0].proxy.Silence()
		sleep(faultTTL * 3 / 2)
		n.workers[0].proxy.Heal()
	}},
	{fault: "refused connections", inject: func(n *nemesis) {
		onAllProxies(func(p *redistest.Proxy) { p.RefuseAll(); p.Cut() })(n)
		sleep(time.Second)
		onAllProxies(func(p *redistest.Proxy) { p.Heal() })(n)
	}},
	{
		fault:  "replies lost after the effect, connection closed",
		inject: onCommands(commands, redistest.DropReply(), 20),
	},
	{
		fault:  "replies lost after the effect, connection silent",
		inject: onCommands(commands, redistest.SwallowReply(), 10),
	},
	{fault: "requests that arrive late", inject: onCommands(commands, redistest.DelayRequest(faultTTL/2), 10)},
	{
		fault:  "requests that arrive after the TTL",
		inject: onCommands(commands, redistest.DelayRequest(faultTTL*3/2), 5),
	},
	{fault: "half-open connections, dropped by a balancer", inject: func(n *nemesis) {
		onAllProxies(func(p *redistest.Proxy) { p.HalfOpen() })(n)
		sleep(time.Second)
	}},
	{
		fault:  "a proxy's error instead of the reply, after the effect",
		inject: onCommands(commands, redistest.ReplaceReply("ERR upstream request timeout"), 20),
	},
	{
		fault:  "a proxy's error, and no effect",
		inject: onCommands(commands, redistest.ReplyError("ERR no upstream host"), 20),
	},
	{
		fault:     "a hook that waits, and panics in one call of 25",
		configure: withHook("meddles"), wantErrors: []string{"panic"}, inject: calm,
	},
	{fault: "a hook that traces", configure: withHook("traces"), inject: calm},
	{fault: "a hook that rewrites keys in place", configure: withHook("suffixes"), inject: calm},
	{
		fault: "a hook that replaces all arguments", configure: withHook("textifies"),
		inject: onCommands(commands, redistest.DropReply(), 20),
	},
	{
		fault:     "a circuit breaker that opens for 200 ms each second",
		configure: func(c *worker.Config) { c.Breaker = true }, wantErrors: []string{"breaker"}, inject: calm,
	},
	{
		fault:     "another application locks the same names in another database",
		configure: func(c *worker.Config) { c.DB = 1 },
		inject: func(n *nemesis) {
			for _, name := range n.names() {
				n.do("set", "lock:"+name, "another", "px", 1000)
			}
			sleep(time.Second)
		},
	},
	{
		fault:     "processes short of CPU",
		configure: func(c *worker.Config) { c.Busy, c.TTL = 5, 3*faultTTL }, inject: calm,
	},
	{fault: "server clock a minute forward", overlap: true, clock: true, inject: func(n *nemesis) {
		n.clock(time.Minute)
		n.endLoss()
		sleep(time.Second)
	}},
	{fault: "server clock a minute back", clock: true, inject: func(n *nemesis) {
		n.clock(-time.Minute)
		sleep(time.Second)
	}},
}

// acl revokes permissions of the workers' user for a second.
func acl(revoke, restore string) func(n *nemesis) {
	set := func(n *nemesis, rules string) {
		args := []any{"acl", "setuser", "default"}
		for _, r := range strings.Fields(rules) {
			args = append(args, r)
		}
		n.do(args...)
	}
	return func(n *nemesis) {
		set(n, revoke)
		sleep(time.Second)
		set(n, restore)
	}
}

// expectErrorReply checks that the server replies with the error code during the fault.
// The Locker handles the error, so the workers may never see it.
func expectErrorReply(code string, fault func(n *nemesis)) func(n *nemesis) {
	return func(n *nemesis) {
		before := n.stat("errorstats", "errorstat_"+code+":count=")
		fault(n)
		require.Greater(n.t, n.stat("errorstats", "errorstat_"+code+":count="), before,
			"the server never replied %s", code)
	}
}

// stat returns the number that follows text in INFO, or 0 if text is absent.
func (n *nemesis) stat(section, text string) int {
	info, err := n.admin.Info(context.Background(), section).Result()
	require.NoError(n.t, err)
	_, rest, _ := strings.Cut(info, text)
	number := rest[:len(rest)-len(strings.TrimLeft(rest, "0123456789"))]
	value, _ := strconv.Atoi(number)
	return value
}

func (n *nemesis) names() []string { return slices.Concat(n.config.Names, n.config.Kept) }

func TestFaults(t *testing.T) {
	all := slices.Concat(faultCases, namespaceCases)
	t.Run("parallel", func(t *testing.T) {
		running := make(chan struct{}, 2*runtime.NumCPU()) // the cases mostly sleep
		for _, r := range all {
			if r.clock || r.network {
				continue
			}
			t.Run(r.fault, func(t *testing.T) {
				t.Parallel()
				running <- struct{}{}
				defer func() { <-running }()
				runFault(t, r)
			})
		}
	})
	for _, r := range all {
		if !r.clock && !r.network {
			continue
		}
		t.Run(r.fault, func(t *testing.T) {
			if r.network {
				needNamespaces(t)
			}
			runFault(t, r)
		})
	}
	clusterFaults(t)
	sentinelFaults(t)
	silentFaults(t)
}

func (r *faultCase) config() worker.Config {
	c := worker.Config{
		Names: strings.Fields("a b c d"), Kept: []string{"k1", "k2"}, TTL: faultTTL,
		Handoffs: 2, Goroutines: 6, MaxHold: 5 * time.Millisecond,
		Clock: r.overlap, Pool: r.pool, Seed: uint64(time.Now().UnixNano()),
	}
	if r.mustOverlap {
		c.KeptTTL, c.Keep = longTTL, longTTL/3+time.Second
	}
	if r.configure != nil {
		r.configure(&c)
	}
	return c
}

// runFault runs a case with three workers: a calm period, the fault, and time to recover.
func runFault(t *testing.T, r faultCase) {
	c := r.config()
	if r.sql || r.network {
		c.Resource = filepath.Join(t.TempDir(), "registers")
		require.NoError(t, worker.CreateRegisters(c.Resource))
	}
	offset := clockShim(t, r.clock)
	if r.network {
		inNamespaces(t, c, r)
		return
	}
	n := newNemesis(newWorld(t, c, slices.Concat(r.args, keyEventArgs)...))
	n.recordKeyEvents()
	n.offset = offset
	n.runCase(r)
}

// runCase is runFault for an existing world.
func (n *nemesis) runCase(r faultCase) {
	t, w := n.t, n.world
	t.Helper()
	for range 3 {
		w.spawn()
	}
	w.awaitWorkers()
	sleep(700 * time.Millisecond)
	from := history.Now()
	r.inject(n)
	to := history.Now()
	sleep(faultTTL + 500*time.Millisecond)
	over := history.Now()
	sleep(500 * time.Millisecond)
	events := w.finish()
	conditions := w.conditions()
	if r.overlap {
		loss := history.Window{From: from, To: cmp.Or(n.lossEnded, to)}
		conditions.Lossy = append(conditions.Lossy, loss)
	}
	if r.fault == "nothing" {
		conditions.Calm = []history.Window{{From: from - 700*time.Millisecond, To: to + time.Second}}
	}
	report, errs := history.Check(events, conditions), failures(events)
	var during, after int // grants
	for _, e := range events {
		if e.Kind == history.Acquired {
			switch {
			case from <= e.At && e.At < to:
				during++
			case over <= e.At:
				after++
			}
		}
	}
	t.Logf("%v; %d grants during the fault, %d after it; overlap at most %v; %s",
		report, during, after, report.MaxOverlap, errs)
	w.requireNoViolations(report, events)
	require.Positive(t, after, "no grants after the fault")
	require.Greater(t, writes(events, over), after/2, "too many fences are refused after the fault")
	for _, shown := range r.wantErrors {
		require.Contains(t, errs, shown, "the fault had no effect")
	}
	if r.overlap {
		require.Less(t, report.MaxOverlap, n.config.LongestTTL(), "a loss must be noticed by the deadline")
	}
	if r.mustOverlap {
		require.Greater(t, report.MaxOverlap, faultTTL/2, "no second holder: the fault had no effect")
	}
	w.requireNoKeys()
}

// writes counts the accepted writes that began at or after since.
func writes(events []history.Event, since time.Duration) (n int) {
	for _, e := range events {
		if e.Kind == history.Write && e.Outcome == history.Accepted && e.Called >= since {
			n++
		}
	}
	return n
}

// failures summarizes the errors of Acquire, Release and the circuit breaker, by kind.
func failures(events []history.Event) string {
	counts := map[string]int{}
	operations := map[history.Kind]string{
		history.Failed: "acquire", history.Released: "release", history.Refused: "command",
	}
	for _, e := range events {
		what, ok := operations[e.Kind]
		if !ok || e.Outcome == "" {
			continue
		}
		// Skip the worker's own timeouts and cancellations.
		if kind := kindOf(e.Outcome); kind != "deadline exceeded" && kind != "context canceled" {
			counts[what+" "+kind]++
		}
	}
	var parts []string
	for what, times := range counts {
		parts = append(parts, fmt.Sprintf("%s %d", what, times))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// kindOf classifies an error by the first known phrase that it contains.
func kindOf(text string) string {
	text = strings.Replace(text, "unauthenticated", "NOAUTH", 1) // Redis's wording for a long command
	for _, kind := range []string{
		"lock lost", "no route to host", "network is unreachable", "outcome unknown", "held by another",
		"NOAUTH", "NOPERM", "OOM", "NOREPLICAS", "READONLY", "LOADING", "BUSY", "WRONGTYPE",
		"max number of clients", "refused", "deadline exceeded", "EOF", "reset", "broken pipe", "i/o timeout",
		"TRYAGAIN", "CLUSTERDOWN", "context canceled", "connection pool timeout", "no reply", "breaker", "panic",
		"grace period",
	} {
		if strings.Contains(text, kind) {
			return kind
		}
	}
	return text
}
