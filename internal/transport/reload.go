package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/weakmap"
)

const (
	// reloadPause is the shortest time between two reloads of one client, as in go-redis.
	reloadPause = sched.Timeout / 5

	// reloadRoundTrips is how many round trips a reload may need on a new connection: for
	// the dial, TLS, the handshake, CLUSTER SHARDS and, on Redis 6.2, CLUSTER SLOTS.
	reloadRoundTrips = 8

	// slowLink is the longest round trip at which reloads get a timeout. On a slower link,
	// a holder has no time for a second attempt, so the first must not be cut short.
	slowLink = 175 * time.Millisecond
)

// A Reloader reloads the slot map of a cluster client in the background.
//
// go-redis runs one reload at a time, and asks the nodes in random order. Under
// ReloadState, it waits a whole ReadTimeout for a hung node, by default 5 s, so holders learn
// too late of their new primary. A Reloader calls ForEachMaster instead, which reloads under
// a context, and starts over after a timeout. That timeout grows with the measured round
// trip. On a very slow link, and after a crash, the reload is left to go-redis.
//
// That does not help against a reload that go-redis has started by itself, as it does
// after each ClusterStateReloadInterval. And if a near primary goes silent while the other
// nodes are about 300 ms away, the first attempt wastes a second, which can cost a holder its
// lock. Avoiding that would need a connection to every node before each reload.
//
// With ContextTimeoutEnabled, holders normally survive a hung primary if round trips take
// at most about 150 ms.
type Reloader struct {
	lazy    lazyReloader
	cluster *redis.ClusterClient // nil if its reloads cannot be given a timeout

	requests  atomic.Int64 // zero unless run is active, and over one if it must reload again
	roundTrip atomic.Int64 // of the last command that got a reply, in nanoseconds; zero if there was none
	refused   atomic.Int64 // Unix nanoseconds at which a command's dial was last refused
}

// reloaders gives all users of a client one Reloader. A second one would use up its timeout
// while it waits for the reload of the first.
var reloaders weakmap.Map[redis.ClusterClient, Reloader]

// ReloaderOf returns the Reloader of rdb, which must be unwrapped, or nil if rdb has no
// slot map.
func ReloaderOf(rdb redis.UniversalClient) *Reloader {
	lazy, ok := rdb.(lazyReloader)
	if !ok {
		return nil
	}
	cluster, ok := rdb.(*redis.ClusterClient)
	if !ok { // Innermost is slow, and each Fence.Set comes here
		cluster, ok = Innermost(rdb).(*redis.ClusterClient)
	}
	// A ClusterSlots function, which a Sentinel client also has, takes an unknown number of round trips.
	if !ok || !settingsOf(cluster).obeysDeadlines || cluster.Options().ClusterSlots != nil {
		return &Reloader{lazy: lazy}
	}
	return reloaders.Get(cluster, func() *Reloader { return &Reloader{lazy: cluster, cluster: cluster} })
}

// observe notes the result that m has just got.
func (r *Reloader) observe(m *Message, res *result) {
	if errors.Is(res.err, syscall.ECONNREFUSED) {
		r.refused.Store(time.Now().UnixNano())
	} else if sent := m.Sent(); res.isReply() && !sent.IsZero() {
		r.roundTrip.Store(int64(max(time.Since(sent), 1)))
	}
}

// sawCrash reports whether a node has lately refused a connection. go-redis soon moves on
// from such a node, so a timeout could only cut short a reload that is about to succeed.
func (r *Reloader) sawCrash() bool {
	return time.Since(time.Unix(0, r.refused.Load())) < setupLimit
}

// Start requests a reload. It does not wait.
func (r *Reloader) Start() {
	switch roundTrip := time.Duration(r.roundTrip.Load()); {
	case r.cluster == nil, roundTrip == 0, roundTrip > slowLink:
		// Before the first reply there may be no map, and all commands wait for its first load.
		r.lazy.ReloadState(context.Background())
	case r.requests.Add(1) == 1:
		go r.run()
	}
}

// run reloads and pauses, until a pause passes without a request.
func (r *Reloader) run() {
	for {
		r.reload()
		r.requests.Store(1)
		time.Sleep(reloadPause)
		if r.requests.CompareAndSwap(1, 0) {
			return
		}
	}
}

// reload makes as many attempts as take less than the client's ReadTimeout together, and
// then leaves the reload to go-redis. So a node that is merely slow still supplies the map.
func (r *Reloader) reload() {
	timeout := max(sched.Timeout, reloadRoundTrips*time.Duration(r.roundTrip.Load()))
	end := time.Now().Add(min(settingsOf(r.cluster).readTimeout, setupLimit))
	for time.Until(end) > timeout && !r.sawCrash() {
		if r.endsWithin(timeout) {
			return
		}
		r.connectToAll(end)
	}
	r.lazy.ReloadState(context.Background())
}

// connectToAll pings each known node until the deadline, and waits for half of them to reply.
//
// A reload that timed out may have asked a healthy node that is much farther away than the
// measured one. Each attempt would then be cut short in its handshake. The pings leave open
// connections, on which a reload takes only one or two round trips.
func (r *Reloader) connectToAll(deadline time.Time) {
	var mu sync.Mutex // guards nodes
	var nodes []*redis.Client
	_ = r.cluster.ForEachShard(withoutIO, func(_ context.Context, node *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		nodes = append(nodes, node)
		return nil
	})
	replied := make(chan bool, len(nodes))
	for _, node := range nodes {
		go func() {
			ctx, cancel := context.WithDeadline(context.Background(), deadline)
			defer cancel()
			res := result{err: node.Ping(ctx).Err()}
			replied <- res.isReply()
		}()
	}
	for pending, need := len(nodes), len(nodes)/2; pending > 0 && need > 0; pending-- {
		if <-replied {
			need--
		}
	}
}

// endsWithin reloads, and reports whether that succeeded or failed before the timeout.
// Like ReloadState, it does not recover from a hook's panic, after which go-redis would
// never reload again.
func (r *Reloader) endsWithin(timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = r.cluster.ForEachMaster(ctx, func(context.Context, *redis.Client) error { return nil })
	return !sched.Expired(ctx)
}
