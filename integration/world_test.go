// Package integration injects faults into real servers and processes, and checks the
// recorded histories against the guarantees.
//
// The faults include stalled servers, crashes with and without the append-only file, restarts
// that load data for longer than a TTL, rollouts that replace the server with an empty one,
// partitions, lost messages, killed or starved clients, slot migrations and planned failovers
// (on Sentinel, with writes blocked).
//
// The checker accepts an overlap only if a fault that loses data explains it, and the fenced
// values must stay correct even then. TestLossyFaults accepts no overlap if the default
// settings or the workers' options cover the fault.
package integration

import (
	"context"
	"flag"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
)

func TestMain(m *testing.M) {
	if worker.Main() {
		return
	}
	redis.SetLogger(&logging.VoidLogger{})
	flag.Parse()
	os.Exit(redistest.Main(m))
}

// world is a test deployment: a server for the locks, another for the registers, and
// workers, each with its own proxy or network namespace.
type world struct {
	t        *testing.T
	server   *redistest.Server // the primary; moveAddress writes it under mu
	resource *redistest.Server
	network  *network // nil if workers have no namespaces
	config   worker.Config
	ttls     []time.Duration                             // assigned to workers round-robin
	hooks    []string                                    // likewise; nil for config.Hook
	lingers  []time.Duration                             // likewise, with handoffs; nil for no lingering
	strict   []bool                                      // likewise; nil for none
	programs []string                                    // likewise; nil for this binary
	keys     func(ctx context.Context) ([]string, error) // lists the remaining lock keys

	mu      sync.Mutex        // guards all below
	events  [][]history.Event // in chunks, because copying one large slice would stall the workers
	grants  int
	byKind  map[grantKind]int // the same grants
	frozen  map[int][]history.Window
	jumps   []history.Window // steps of the machine's wall clock
	workers []*process
	last    int // the last worker ID assigned
}

// process is a running worker.
type process struct {
	id     int
	hook   string
	proxy  *redistest.Proxy
	cmd    *exec.Cmd
	stdin  io.Closer
	gone   chan struct{} // closed once it has exited and its events are collected
	killed atomic.Bool   // by the test
	err    error         // the result of Wait, once gone is closed

	lastServed atomic.Int64 // it has had a reply to an acquire that it sent at this time or later
}

func newWorld(t *testing.T, c worker.Config, args ...string) *world {
	t.Helper()
	server := redistest.Start(t, redistest.Redis7, args...)
	w := worldOf(t, c, server.Client(t))
	w.server = server
	return w
}

// worldOf returns a world for existing servers, which the workers dial directly.
func worldOf(t *testing.T, c worker.Config, rdb redis.UniversalClient) *world {
	w := &world{
		t: t, config: c, ttls: []time.Duration{c.TTL}, frozen: map[int][]history.Window{},
		byKind:   map[grantKind]int{},
		resource: redistest.Start(t, redistest.Redis7),
		keys:     func(ctx context.Context) ([]string, error) { return keysOf(ctx, rdb) },
	}
	var watch sync.WaitGroup
	watch.Go(w.watchClock)
	t.Cleanup(watch.Wait)
	return w
}

// watchClock records steps of the machine's wall clock until the test ends. Redis
// measures TTLs by that clock, so a step can admit a second holder and is outside the
// guarantee. A virtual machine's clock may step after the machine was paused.
func (w *world) watchClock() {
	const step = time.Millisecond
	seen, last := clocks()
	for w.t.Context().Err() == nil {
		time.Sleep(5 * time.Millisecond)
		now, offset := clocks()
		if by := offset - last; by.Abs() > step {
			w.t.Logf("the machine's wall clock stepped by %v", by)
			w.mu.Lock()
			w.jumps = append(w.jumps, history.Window{From: seen, To: now})
			w.mu.Unlock()
		}
		seen, last = now, offset
	}
}

// clocks returns history's time, and how far the wall clock is ahead of it.
func clocks() (now, ahead time.Duration) {
	for {
		now = history.Now()
		wall := time.Duration(time.Now().UnixNano())
		if history.Now()-now < 100*time.Microsecond { // not preempted between the readings
			return now, wall - now
		}
	}
}

// keysOf returns the remaining keys of locks, semaphores and read-write locks.
func keysOf(ctx context.Context, rdb redis.UniversalClient) (all []string, err error) {
	cluster, ok := rdb.(*redis.ClusterClient)
	if !ok {
		for _, pattern := range []string{"lock:*", "semaphore:lock:*", "readwrite:lock:*"} {
			keys, err := rdb.Keys(ctx, pattern).Result()
			if err != nil {
				return nil, err
			}
			all = append(all, keys...)
		}
		return all, nil
	}
	var mu sync.Mutex // guards all
	//lint:ignore SA1019 CLUSTER SLOTS names exactly the primaries that own slots.
	slots, err := cluster.ClusterSlots(ctx).Result()
	if err != nil {
		return nil, err
	}
	err = cluster.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
		owns := func(s redis.ClusterSlot) bool { return s.Nodes[0].Addr == node.Options().Addr }
		if !slices.ContainsFunc(slots, owns) { // a dead primary that was replaced
			return nil
		}
		keys, err := keysOf(ctx, node)
		mu.Lock()
		defer mu.Unlock()
		all = append(all, keys...)
		return err
	})
	return all, err
}

// spawn starts a worker.
func (w *world) spawn() *process {
	w.t.Helper()
	w.mu.Lock()
	w.last++
	c := w.config
	c.ID, c.Seed = w.last, c.Seed+uint64(w.last)
	w.mu.Unlock()
	p := &process{id: c.ID, gone: make(chan struct{})}
	if c.Addr == "" {
		p.proxy = redistest.NewProxy(w.t, w.dialPrimary)
		c.Addr = p.proxy.Listen(w.t)
	}
	if c.Resource == "" {
		c.Resource = w.resource.Addr()
	}
	c.Plain = c.ID%3 == 0
	if c.DrawClient {
		w.t.Logf("worker %d: %+v", c.ID, worker.DrawClientOptions(c.Seed))
	}
	if w.hooks != nil {
		c.Hook = w.hooks[c.ID%len(w.hooks)]
	}
	if w.lingers != nil && c.ID%3 != 1 { // the others have each release checked
		c.Linger, c.Handoffs = w.lingers[c.ID%len(w.lingers)], -1
	}
	c.Strict = w.isStrict(c.ID)
	p.hook = c.Hook
	c.TTL = w.ttls[c.ID%len(w.ttls)]
	exe, err := os.Executable()
	require.NoError(w.t, err)
	if w.programs != nil {
		exe = w.programs[c.ID%len(w.programs)]
	}
	p.cmd = exec.Command(exe)
	if w.network != nil {
		p.cmd = w.network.join(c.ID, exe)
	}
	p.cmd.Env = append(os.Environ(), c.Env())
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	p.cmd.Stderr = os.Stderr
	stdin, err := p.cmd.StdinPipe()
	require.NoError(w.t, err)
	p.stdin = stdin
	out, err := p.cmd.StdoutPipe()
	require.NoError(w.t, err)
	require.NoError(w.t, p.cmd.Start())
	go func() {
		defer close(p.gone)
		history.Collect(out, func(e history.Event) {
			if e.Kind == history.Acquired {
				p.lastServed.Store(max(p.lastServed.Load(), int64(min(e.Called, e.Sent))))
			}
			w.record(e)
		})
		p.err = p.cmd.Wait()
	}()
	w.t.Cleanup(func() { w.kill(p) })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.workers = append(w.workers, p)
	return p
}

func (w *world) isStrict(id int) bool { return w.strict != nil && w.strict[id%len(w.strict)] }

// record appends an event to the history.
func (w *world) record(e history.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.events); n == 0 || len(w.events[n-1]) == cap(w.events[n-1]) {
		w.events = append(w.events, make([]history.Event, 0, 10_000))
	}
	last := &w.events[len(w.events)-1]
	*last = append(*last, e)
	if e.Kind == history.Acquired {
		w.grants++
		w.byKind[w.kindOf(e)]++
	}
}

// countByWorker counts the matching events recorded so far.
func (w *world) countByWorker(match func(history.Event) bool) map[int]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	counts := map[int]int{}
	for _, part := range w.events {
		for _, e := range part {
			if match(e) {
				counts[e.Worker]++
			}
		}
	}
	return counts
}

// awaitWorkers returns once every worker has been granted a lock.
func (w *world) awaitWorkers() {
	w.t.Helper()
	granted := func(e history.Event) bool { return e.Kind == history.Acquired }
	running := func() bool { return len(w.countByWorker(granted)) == len(w.workers) }
	require.True(w.t, pollUntil(adminTimeout, running), "a worker was granted no lock")
}

func (w *world) dialPrimary(ctx context.Context) (net.Conn, error) {
	w.mu.Lock()
	addr := w.server.Addr()
	w.mu.Unlock()
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// moveAddress sends new connections to another server and leaves existing ones
// open, as a DNS change does.
func (w *world) moveAddress(primary *redistest.Server) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.server = primary
	w.keys = func(ctx context.Context) ([]string, error) {
		rdb := redis.NewClient(&redis.Options{Addr: primary.Addr()})
		defer rdb.Close()
		return keysOf(ctx, rdb)
	}
}

// freeze stops a worker for a while.
func (w *world) freeze(p *process, d time.Duration) {
	from := history.Now()
	_ = p.cmd.Process.Signal(syscall.SIGSTOP)
	time.Sleep(d)
	_ = p.cmd.Process.Signal(syscall.SIGCONT)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.frozen[p.id] = append(w.frozen[p.id], history.Window{From: from, To: history.Now() + 50*time.Millisecond})
}

// kill kills a worker and waits for it to exit.
func (w *world) kill(p *process) {
	p.killed.Store(true)
	_ = p.cmd.Process.Kill()
	<-p.gone
	if p.proxy != nil {
		time.AfterFunc(time.Second, p.proxy.Close) // let delayed requests arrive first
	}
}

// finish shuts the workers down and returns the history.
func (w *world) finish() []history.Event {
	w.t.Helper()
	for _, p := range w.workers {
		_ = p.stdin.Close()
	}
	for _, p := range w.workers {
		select {
		case <-p.gone:
		case <-time.After(time.Minute):
			_ = p.cmd.Process.Signal(syscall.SIGQUIT)
			w.t.Errorf("worker %d did not exit", p.id)
			sleep(5 * time.Second)
			w.kill(p)
		}
		if p.err != nil && (!p.killed.Load() || p.cmd.ProcessState.Exited()) { // it may crash before the kill
			w.t.Errorf("worker %d: %v", p.id, p.err)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	// An hour's history takes gigabytes, so free garbage before the copy and the chunks after it.
	debug.FreeOSMemory()
	events := slices.Concat(w.events...)
	w.events = [][]history.Event{slices.Clip(events)}
	debug.FreeOSMemory()
	return events
}

func (w *world) conditions() history.Conditions {
	w.mu.Lock()
	defer w.mu.Unlock()
	return history.Conditions{
		Frozen: w.frozen, Lossy: slices.Clone(w.jumps), Permits: w.config.Permits,
		Late: 250 * time.Millisecond, Drift: worker.Drift,
	}
}

// requireNoKeys waits until no lock key is left. The keys of killed processes expire with
// their TTL.
func (w *world) requireNoKeys() {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*w.config.LongestTTL()+10*time.Second)
	defer cancel()
	for {
		left, err := w.keys(ctx)
		if err == nil && len(left) == 0 {
			return
		}
		if ctx.Err() != nil {
			w.t.Fatalf("left: %v, %v", left, err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func TestAcquireWithoutFaults(t *testing.T) {
	w := newWorld(t, worker.Config{
		Names: []string{"a", "b"}, Kept: []string{"k1", "k2"}, TTL: 500 * time.Millisecond,
		Handoffs: -1, Goroutines: 4, MaxHold: time.Millisecond,
	})
	for range 3 {
		w.spawn()
	}
	from := history.Now()
	time.Sleep(5 * time.Second)
	to := history.Now()
	r := history.Check(w.finish(), history.Conditions{
		Late: 250 * time.Millisecond, Drift: worker.Drift, Calm: []history.Window{{From: from, To: to}},
	})
	t.Log(r)
	require.Empty(t, r.Violations)
	require.Zero(t, r.Unknown)
	require.Greater(t, r.Grants, 200)
	w.requireNoKeys()
}
