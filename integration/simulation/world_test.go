package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// name is the name that all calls contend for.
const name = "n"

// world is one run of a plan, inside a synctest bubble.
type world struct {
	*plan
	t         *testing.T
	start     time.Time
	nodes     []*miniredis.Miniredis
	admins    []*redis.Client // by node; only if the plan has restarts
	processes []*process
	files     atomic.Int64 // the last database that a restart has used as its file
	spent     atomic.Int64 // of the budget

	mu     sync.Mutex // guards the fields below
	events []history.Event
	faults []injected
	ids    map[any]int64

	gracePeriods []history.Window
	results      []result
}

// process stands for one process of an application.
type process struct {
	id          int
	ttl         time.Duration
	read, write *lock.Locker       // the same, except on a read-write lock
	links       []*redistest.Proxy // by node
	lastCommand atomic.Pointer[history.Event]
}

func (pr *process) locker(reads bool) *lock.Locker {
	if reads {
		return pr.read
	}
	return pr.write
}

// injected is a fault that has begun.
type injected struct {
	fault
	history.Window
}

func newWorld(t *testing.T, p *plan, seed uint64) *world {
	t.Cleanup(func() { time.Sleep(10 * time.Second) }) // go-redis may still sleep between dials
	w := &world{plan: p, t: t, start: time.Now().Add(-time.Minute), ids: map[any]int64{}}
	for len(w.nodes) == 0 || p.kind == quorum && len(w.nodes) < 3 {
		w.nodes = append(w.nodes, redistest.Mini(t))
		if p.restarts {
			w.admins = append(w.admins, redistest.MiniClient(t, w.nodes[len(w.nodes)-1]))
		}
	}
	if p.grace > 0 {
		w.prepareEpoch(t)
	}
	for i, ttl := range p.ttls {
		pr := &process{id: i + 1, ttl: ttl}
		var clients []redis.UniversalClient
		for n, node := range w.nodes {
			link := redistest.ProxyMini(t, node)
			link.Latency(p.roundTrip)
			link.On(func(args []string) bool {
				// A workload is as long with the restart check as with a plain SET.
				if w.spent.Add(callCost); testenv.OtherScripts(args) {
					w.spent.Add(scriptCost)
				}
				pr.lastCommand.Store(activity(pr.id, "the command "+args[0], w.now()))
				return true
			}, redistest.Watch())
			if p.noPubSub {
				link.On(redistest.Cmd("SUBSCRIBE", "SSUBSCRIBE"),
					redistest.ReplyError("NOPERM No permissions to access a channel"))
			}
			pr.links = append(pr.links, link)
			clients = append(clients, link.Client(t, func(o *redis.Options) {
				o.Addr, o.ContextTimeoutEnabled = fmt.Sprintf("127.0.0.1:%d", n+1), (seed>>i)&1 == 0
				o.ReadBufferSize, o.WriteBufferSize = 1024, 1024
			}))
		}
		pr.read, pr.write = p.lockers(clients, ttl)
		w.processes = append(w.processes, pr)
	}
	for i := 0; p.stuck && i < max(1, p.permits); i++ {
		testenv.Must(w.processes[0].write.TryClaim(t.Context(), stuckName, "", day))
	}
	if p.restarts {
		time.Sleep(time.Second + ms) // a younger Locker takes an empty restart for a first start
	}
	return w
}

func (p *plan) lockers(clients []redis.UniversalClient, ttl time.Duration) (read, write *lock.Locker) {
	opts := []lock.Option{
		lock.WithTTL(ttl), lock.WithMaxHandoffs(p.handoffs), lock.WithLinger(p.linger),
		lock.WithMajority(p.majority), lock.WithLogger(slog.New(slog.DiscardHandler)),
	}
	if p.grace > 0 || p.unchecked {
		opts = append(opts, lock.WithGracePeriod(p.grace))
	}
	switch p.fencing {
	case "counter":
		opts = append(opts, lock.WithFencing())
	case "clock":
		opts = append(opts, lock.WithClockFencing())
	}
	switch p.kind {
	case readWrite:
		return rwlock.New(clients[0], opts...)
	case counting:
		write = semaphore.New(clients[0], p.permits, opts...)
	case quorum:
		write = redlock.New(clients, opts...)
	default:
		write = lock.New(clients[0], opts...)
	}
	return write, write
}

// now returns the time of the history, which is never zero.
func (w *world) now() time.Duration { return time.Since(w.start) }

func (w *world) record(e history.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events = append(w.events, e)
}

// id returns a positive number that identifies a pointer.
func (w *world) id(pointer any) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ids[pointer] == 0 {
		w.ids[pointer] = int64(len(w.ids) + 1)
	}
	return w.ids[pointer]
}

// inject begins a fault, and ends it in the background.
func (w *world) inject(f fault, running *sync.WaitGroup) {
	if f.kind == restart {
		w.restart(f, running)
		return
	}
	if f.kind == flush && w.kind == counting && w.fencing == "clock" {
		w.awaitOldCounters()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, other := range w.faults {
		if f.kind != flush && other.To >= w.now() && (f.process == other.process || f.process*other.process == 0) {
			return // a process has one fault at a time
		}
	}
	w.faults = append(w.faults, injected{f, history.Window{From: w.now(), To: w.now() + f.lasts}})
	if f.kind == flush {
		w.recordGracePeriod()
		for _, node := range w.nodes {
			node.FlushAll()
		}
		return
	}
	for _, pr := range w.processes {
		for n, link := range pr.links {
			if f.process != 0 && f.process != pr.id || f.node != 0 && f.node != n+1 {
				continue
			}
			if f.kind == outage {
				link.RefuseAll()
			} else {
				link.Silence()
			}
			running.Go(func() {
				if time.Sleep(f.lasts); f.kind == loss {
					link.Cut()
				}
				link.Heal()
			})
		}
	}
}

func (w *world) key() string { return w.processes[0].write.Key(name) }

// holds reports whether the first node has token in the key, or as a field of its hash.
func (w *world) holds(token string) bool {
	value, _ := w.nodes[0].Get(w.key())
	return value == token || w.nodes[0].HGet(w.key(), token) != ""
}

func (w *world) isLockKey(key string) bool {
	return slices.ContainsFunc(append(allNames, stuckName), func(name string) bool {
		return key == w.processes[0].write.Key(name)
	})
}

// recordLease records the longest lease that a majority of the nodes have.
func (w *world) recordLease() {
	var left []time.Duration
	for _, node := range w.nodes {
		left = append(left, longestLease(node, w.key()))
	}
	if slices.Sort(left); left[len(left)/2] > 0 {
		w.record(history.Event{Kind: history.Leased, Name: name, At: w.now(), Deadline: w.now() + left[len(left)/2]})
	}
}

// longestLease reads a lock's key. The hash of a semaphore or read-write lock can
// outlast its holders, whose fields begin with their expiry.
func longestLease(node *miniredis.Miniredis, key string) (left time.Duration) {
	fields, err := node.HKeys(key)
	if err != nil {
		return node.TTL(key)
	}
	for _, field := range fields {
		var expiry int64
		_, _ = fmt.Sscan(node.HGet(key, field), &expiry) // the field may be gone
		left = max(left, time.Until(time.UnixMilli(expiry)))
	}
	return left
}

func activity(worker int, what string, at time.Duration) *history.Event {
	return &history.Event{Kind: history.Active, Worker: worker, Name: name, Outcome: what, At: at}
}

// watchQuiet records what is still active after the last call, for long enough
// that anything which outlasts its bound shows.
func (w *world) watchQuiet() {
	const watch = 40 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), watch)
	defer cancel()
	active := func(worker int, what string) { w.record(*activity(worker, what, w.now())) }
	var waits sync.WaitGroup
	for _, pr := range w.processes {
		waits.Go(func() {
			called := w.now()
			_, _ = pr.read.Wait(ctx), pr.write.Wait(ctx) // the time shows a failure
			if w.now() > called {                        // a pause may have delayed the call
				active(pr.id, "work for Wait")
			}
		})
	}
	for begin := time.Now(); ctx.Err() == nil; time.Sleep(100*ms + time.Since(begin)/8) {
		for _, node := range w.nodes {
			for _, key := range node.Keys() {
				switch {
				case slices.Contains(w.epochKeys(), key):
				case strings.Contains(key, "queue:"):
					active(0, history.WaitQueue)
				case !strings.Contains(key, "fence:") && !w.isLockKey(key):
					active(0, "the key "+key)
				}
			}
		}
		w.recordLease()
	}
	waits.Wait()
	for _, pr := range w.processes {
		if e := pr.lastCommand.Load(); e != nil {
			w.record(*e)
		}
	}
	if function := libraryGoroutine(); function != "" {
		active(0, "a goroutine in "+function)
	}
}

var frames = regexp.MustCompile(`github.com/lock/(lock\S*)\+`)

// libraryGoroutine returns a function of the library that some goroutine is in,
// or "". Runs must therefore not be parallel.
func libraryGoroutine() string {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)
	for _, frame := range frames.FindAllStringSubmatch(stacks.String(), -1) {
		ofTests := strings.Contains(frame[1], "/redistest.") || strings.Contains(frame[1], "/integration/")
		ofCollector := strings.Contains(frame[1], "/weakmap.") // a cleanup, on the runtime's own goroutine
		if !ofTests && !ofCollector {
			return frame[1]
		}
	}
	return ""
}
