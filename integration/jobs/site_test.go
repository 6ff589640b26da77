package jobs

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// A site is the servers of a scenario.
type site struct {
	scenario
	worlds      []*testenv.World
	replication *testenv.Replication // nil on Redlock
}

// newSite starts the servers, and outlasts any grace period.
func newSite(t *testing.T, sc scenario) *site {
	s := &site{scenario: sc}
	for range s.nodes() {
		s.worlds = append(s.worlds, testenv.NewWorld(t, false))
	}
	if s.kind != quorum {
		s.replication = s.worlds[0].Replicate(t)
	}
	l, _ := s.connect(t, 0)
	testenv.Release(t, testenv.Acquire(t, l.With(lock.WithMaxWait(0)), "first"))
	for _, w := range s.worlds {
		w.Proxy.Latency(s.roundTrip)
	}
	return s
}

// connect returns the Locker of a process. After exit, the process sends nothing more.
func (s *site) connect(t *testing.T, process int) (l *lock.Locker, exit func()) {
	var nodes []redis.UniversalClient
	for i, w := range s.worlds {
		proxy := w.Proxy
		if s.distances != nil {
			proxy = redistest.NewProxy(t, func(ctx context.Context) (net.Conn, error) { return w.Proxy.Dial(ctx, "tcp", "") })
			proxy.Latency(s.distances[process][i])
		}
		var node redis.UniversalClient = proxy.Client(t, func(o *redis.Options) {
			o.Addr = fmt.Sprint("node:", i) // never dialled; Redlock compares them
			o.ContextTimeoutEnabled = process%2 == 0
		})
		if s.wrapped {
			node = &struct{ redis.UniversalClient }{node}
		}
		nodes = append(nodes, node)
	}
	opts := s.options(process)
	switch s.kind {
	case plain:
		l = lock.New(nodes[0], opts...)
	case onePermit:
		l = semaphore.New(nodes[0], 1, opts...)
	case writer:
		_, l = rwlock.New(nodes[0], opts...)
	case quorum:
		l = redlock.New(nodes, opts...)
	}
	t.Cleanup(func() { testenv.Settle(t, l) })
	return l, func() {
		for _, node := range nodes {
			_ = node.Close() // fails only if it is closed already
		}
	}
}

func (s *site) options(process int) []lock.Option {
	opts := []lock.Option{lock.WithMaxWait(2 * time.Second)}
	if s.ttl > 0 {
		opts = append(opts, lock.WithTTL(s.ttl))
	}
	if s.owners {
		opts = append(opts, lock.WithOwner(fmt.Sprint("process ", process)))
	}
	if s.fenced {
		opts = append(opts, lock.WithFencing())
	}
	if s.hasGracePeriod() {
		opts = append(opts, lock.WithGracePeriod(ttl))
	}
	switch s.durability {
	case replicas, graceAndReplicas:
		opts = append(opts, lock.WithReplicas(1))
	case majority:
		opts = append(opts, lock.WithMajority(3))
	}
	return opts
}

// inject returns when f has ended.
func (s *site) inject(f fault) {
	for _, w := range s.worlds[:min(f.nodes, len(s.worlds))] {
		switch f.kind {
		case pause:
			w.Proxy.Silence()
		case refusal, shutdown, crash:
			w.Proxy.RefuseAll()
		case reset:
			w.Proxy.Cut()
		case lostReply:
			defer w.Proxy.On(usesJobKey, redistest.SwallowReply()).Times(1).Off()
		case gracePeriod:
			w.Proxy.Cut()
			s.replication.ID.Add(1)
		case restart:
			w.Proxy.RefuseAll()
			s.replication.ID.Add(1)
		}
		defer w.Proxy.Heal()
		if f.kind == shutdown || f.kind == crash {
			defer startAgain(w, f.kind)
		}
	}
	time.Sleep(f.lasts)
}

// startAgain makes the server of w one that has just started after that kind of fault.
func startAgain(w *testenv.World, kind faultKind) {
	loaded := redistest.LoadedSnapshot
	if kind == crash {
		w.Mini.FlushAll()
		loaded = redistest.LoadedNothing
	}
	redistest.UptimeOf(w.Mini).Restart(loaded)
}

// restartIsUnnoticed reports whether the next call will begin a grace period.
func (s *site) restartIsUnnoticed() bool {
	epoch, err := s.worlds[0].Mini.Get(schema.EpochKey(""))
	return err == nil && !strings.HasPrefix(epoch, fmt.Sprintf("%040x", s.replication.ID.Load()))
}

func usesJobKey(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "lock:job") })
}
