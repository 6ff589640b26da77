package load_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

const (
	acquirers = 32
	segments  = 10
	growth    = 20 << 20 // bytes of heap growth tolerated as noise
)

// failures are the ways in which every tenth cycle fails. The proxy affects only the
// first matching command for a name, so retries succeed.
var failures = []failure{
	{"grant dropped", testenv.SetNX, redistest.DropReply(), 0},
	{"grant swallowed", testenv.SetNX, redistest.SwallowReply(), 50 * time.Millisecond},
	{"cut off", testenv.SetNX, redistest.Refuse(), 0},
	{"late", testenv.SetNX, redistest.DelayRequest(30 * time.Millisecond), 5 * time.Millisecond},
	{"loading", testenv.SetNX, redistest.ReplyError("LOADING Redis is loading the dataset in memory"), 0},
	{"release dropped", testenv.OtherScripts, redistest.DropReply(), 0},
	{"release swallowed", testenv.OtherScripts, redistest.SwallowReply(), 50 * time.Millisecond},
	{kind: held}, {kind: wrongType}, {kind: refused}, {kind: cancelled},
}

type failure struct {
	kind    string
	command redistest.Match // the script that fails, if any
	action  redistest.Action
	limit   time.Duration // the caller's timeout, if any
}

const (
	fine      = "fine"
	held      = "held"
	wrongType = "wrong type"
	refused   = "refused"
	cancelled = "cancelled"
)

// matches selects the first command of the failure's kind for each name.
func (f failure) matches() redistest.Match {
	hit := map[string]bool{}
	return func(args []string) bool {
		const at = 3 // of a script's first key
		if !f.command(args) || len(args) <= at {
			return false
		}
		if !strings.HasPrefix(args[at], "lock:"+f.kind) || hit[args[at]] {
			return false
		}
		hit[args[at]] = true
		return true
	}
}

// leakRun acquires and releases locks through a new proxy in each segment, because a
// proxy retains every command, which would look like a leak.
type leakRun struct {
	locker   *lock.Locker
	cycles   int
	next     int // the number of the next cycle
	proxy    atomic.Pointer[redistest.Proxy]
	refusing sync.Mutex // serializes RefuseAll

	mu       sync.Mutex
	outcomes map[string]int
}

func TestManyCyclesWithFailures(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	admin := server.Client(t)
	require.NoError(t, admin.Set(t.Context(), "lock:"+held, "another's", 0).Err())
	require.NoError(t, admin.RPush(t.Context(), "lock:"+wrongType, "a list").Err())
	before := runtime.NumGoroutine()

	run := &leakRun{cycles: size(10_000, 1_000_000), outcomes: map[string]int{}}
	rdb := redis.NewClient(&redis.Options{
		Addr: server.Addr(), ContextTimeoutEnabled: true, PoolSize: 2 * acquirers,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return run.proxy.Load().Dial(ctx, network, addr)
		},
	})
	defer rdb.Close()
	run.locker = lock.New(rdb, lock.WithTTL(5*time.Second))

	calm := redistest.ProxyTo(t, server.Addr()) // used between segments and for the final cleanup
	began := time.Now()
	var heaps []int
	for i := range segments {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			p := redistest.ProxyTo(t, server.Addr())
			run.proxy.Store(p)
			calm.Cut() // its connections would bypass the faults, and retain commands
			run.segment(t, p)
		})
		run.proxy.Store(calm)
		if i+1 >= segments/10 {
			heaps = append(heaps, heap())
		}
	}
	took := time.Since(began)
	require.NoError(t, run.locker.Wait(within(t, time.Minute)))
	heaps = append(heaps, heap())
	t.Logf("%s: %d cycles by %d goroutines in %v (%.0f/s): "+
		"heap %.1f MB after 10 %%, since then %.1f to %.1f MB, %.1f MB in the end; %v",
		about(t, admin), run.cycles, acquirers, took.Round(time.Second),
		float64(run.cycles)/took.Seconds(), mega(heaps[0]), mega(slices.Min(heaps)), mega(slices.Max(heaps)),
		mega(heaps[len(heaps)-1]), run.outcomes)
	require.Less(t, slices.Max(heaps)-heaps[0], growth)
	// The client stays open, because closing it could end a leaked goroutine.
	eventually(t, "goroutines", func() bool {
		calm.Cut() // the proxy runs goroutines for each connection
		return runtime.NumGoroutine() <= before
	})

	require.ElementsMatch(t, []string{"lock:" + held, "lock:" + wrongType}, lockKeys(t, admin))
	require.Equal(t, "another's", admin.Get(t.Context(), "lock:"+held).Val())
	impossibleOutcomes := []string{
		"fine: not acquired", "held: acquired", "wrong type: acquired", lock.ErrLost.Error(),
	}
	for _, impossible := range impossibleOutcomes {
		for outcome := range run.outcomes {
			require.NotContains(t, outcome, impossible)
		}
	}
}

func mega(bytes int) float64 { return float64(bytes) / (1 << 20) }

// segment runs one segment's cycles through p.
func (run *leakRun) segment(t *testing.T, p *redistest.Proxy) {
	warm, err := run.locker.Acquire(t.Context(), "warm") // loads the scripts, so none is sent twice
	require.NoError(t, err)
	require.NoError(t, warm.Release(t.Context()))
	rules := map[string]*redistest.Rule{}
	for _, f := range failures {
		if f.command != nil {
			rules[f.kind] = p.On(f.matches(), f.action)
		}
	}
	var next atomic.Int64
	var wg sync.WaitGroup
	for range acquirers {
		wg.Go(func() {
			for i := int(next.Add(1)); i <= run.cycles/segments; i = int(next.Add(1)) {
				run.cycle(t.Context(), p, run.next+i)
			}
		})
	}
	wg.Wait()
	run.next += run.cycles / segments
	for kind, rule := range rules {
		if rule.Hits() == 0 {
			t.Error(kind, "never occurred")
		}
	}
}

// cycle acquires and releases one lock. Every tenth cycle meets a failure.
func (run *leakRun) cycle(ctx context.Context, p *redistest.Proxy, i int) {
	f := failure{kind: fine}
	if i%10 == 0 {
		f = failures[i/10%len(failures)]
	}
	l, name := run.locker, fmt.Sprintf("%s:%d", f.kind, i)
	if f.limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, f.limit)
		defer cancel()
	}
	acquire := l.Acquire
	switch f.kind {
	case held:
		name, acquire = held, l.TryAcquire
	case wrongType:
		name, acquire = wrongType, l.With(lock.WithFencing()).TryAcquire
	case cancelled:
		soon, cancel := context.WithCancel(ctx)
		ctx = soon
		go cancel()
	case refused:
		acquire = l.TryAcquire
		if i/10/len(failures)%20 == 0 { // only occasionally, because it cuts off every goroutine
			run.refusing.Lock()
			defer run.refusing.Unlock()
			p.RefuseAll()
			defer p.Heal()
		}
	}
	lk, err := acquire(ctx, name)
	if err != nil {
		run.add(f.kind, "not acquired", err)
		return
	}
	run.add(f.kind, "acquired", lk.Release(ctx))
}

// add counts a cycle's outcome.
func (run *leakRun) add(kind, outcome string, err error) {
	for _, known := range []error{
		lock.ErrHeld, lock.ErrLost, lock.ErrUnknown, context.Canceled, context.DeadlineExceeded,
	} {
		if errors.Is(err, known) {
			outcome += ", " + known.Error()
		}
	}
	if err != nil && !strings.Contains(outcome, ",") {
		outcome += ", another error"
	}
	run.mu.Lock()
	defer run.mu.Unlock()
	run.outcomes[kind+": "+outcome]++
}
