package routetest_test

import (
	"flag"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

var allCells = flag.Bool("all-cells", false, "run the whole table of routes, options and stores")

// TestAcquireBehavesTheSameOnEveryRoute crosses the stores, routes and options
// in this file. In each cell a holder has the lock first, then a waiter obtains
// it by the route, and cell.run checks the waiter's lock against the godoc.
func TestAcquireBehavesTheSameOnEveryRoute(t *testing.T) {
	for s, store := range routeStores {
		for r, route := range routes {
			t.Run(store.name+"/"+route.name, func(t *testing.T) {
				for m, mix := range optionMixes() {
					if (s+r+m)%cellStride(store, mix) == 0 {
						t.Run(mix.name, func(t *testing.T) { runCell(t, store, route, mix) })
					}
				}
			})
		}
	}
}

// cellStride returns n if only every nth cell runs. Lua is slow in miniredis,
// so the Redis stores share the pairs: each pair still meets every route and
// every store.
func cellStride(store routeStore, mix optionMix) int {
	switch {
	case *allCells:
		return 1
	case redistest.Race, testing.Short():
		return 13
	case store.servers > 0 && len(mix.waiter) > 1:
		return 3
	}
	return 1
}

// routeOption is one option under test.
type routeOption struct {
	name  string
	group string                     // options of one group override each other
	apply func(a *actor) lock.Option // also records what to expect
}

// routeOptions are applied in this order, so later rows can depend on the TTL.
var routeOptions = []routeOption{
	{"ShortTTL", "ttl", func(a *actor) lock.Option {
		return lock.WithTTL(expect(&a.ttl, time.Second))
	}},
	{"LongTTL", "ttl", func(a *actor) lock.Option {
		return lock.WithTTL(expect(&a.ttl, time.Hour))
	}},
	{"GracePeriod", "grace", func(a *actor) lock.Option {
		a.ttl = min(a.ttl, routeGrace)
		return lock.WithGracePeriod(expect(&a.grace, routeGrace))
	}},
	{"Majority", "grace", func(a *actor) lock.Option {
		a.ttl = min(a.ttl, routeGrace)
		return bothOptions(lock.WithGracePeriod(expect(&a.grace, routeGrace)), lock.WithMajority(expect(&a.majority, 3)))
	}},
	{"Replicas", "replicas", func(a *actor) lock.Option {
		return lock.WithReplicas(expect(&a.replicas, 1))
	}},
	{"TimeToStop", "timeToStop", func(a *actor) lock.Option {
		a.timeToStopIsSet = true
		return lock.WithTimeToStop(expect(&a.timeToStop, a.ttl/4))
	}},
	{"NoTimeToStop", "timeToStop", func(a *actor) lock.Option {
		a.timeToStopIsSet = true
		return lock.WithTimeToStop(expect(&a.timeToStop, 0))
	}},
	{"MaxHoldBelowTTL", "maxHold", func(a *actor) lock.Option {
		return lock.WithMaxHold(expect(&a.maxHold, a.ttl/10))
	}},
	{"MaxHoldAboveTTL", "maxHold", func(a *actor) lock.Option {
		return lock.WithMaxHold(expect(&a.maxHold, a.ttl*3/2))
	}},
	{"MinHold", "minHold", func(a *actor) lock.Option {
		return lock.WithMinHold(expect(&a.minHold, 1400*time.Millisecond))
	}},
	{"MaxWait", "maxWait", func(a *actor) lock.Option {
		return lock.WithMaxWait(expect(&a.maxWait, 1800*time.Millisecond))
	}},
	{"RetryWindow", "retryWindow", func(*actor) lock.Option {
		return lock.WithRetryWindow(time.Minute)
	}},
	{"Fencing", "fence", func(a *actor) lock.Option { a.fenced = true; return lock.WithFencing() }},
	{"ClockFencing", "fence", func(a *actor) lock.Option {
		a.fenced, a.clockFenced = true, true
		return lock.WithClockFencing()
	}},
	{"Owner", "owner", func(a *actor) lock.Option {
		return lock.WithOwner(expect(&a.owner, a.name))
	}},
	{"Observer", "observer", func(a *actor) lock.Option {
		a.observed = true
		return lock.WithObserver(func(e lock.Event) { a.events = append(a.events, e) })
	}},
	{"NoHandoffs", "handoffs", func(a *actor) lock.Option {
		a.noHandoffs = true
		return lock.WithMaxHandoffs(0)
	}},
	{"Linger", "linger", func(a *actor) lock.Option {
		return lock.WithLinger(expect(&a.linger, 10*time.Millisecond))
	}},
	{"Pollers", "pollers", func(*actor) lock.Option { return lock.WithPollers() }},
	{"Prefix", keyGroup, func(a *actor) lock.Option {
		return lock.WithPrefix(expect(&a.prefix, "app:"))
	}},
	{"Key", keyGroup, func(a *actor) lock.Option {
		a.prefix = "mutex/"
		return lock.WithKey(func(name string) string { return "mutex/" + name })
	}},
}

// routeGrace caps every TTL but ShortTTL. Fairness windows recur every two
// seconds, so waiting it out does not move a route into one.
const routeGrace = 4 * time.Second

// keyGroup holds the options on which all Lockers must agree to share a lock.
const keyGroup = "key"

// expect stores v in field and returns it.
func expect[T any](field *T, v T) T {
	*field = v
	return v
}

// functions returns the names of the options that o sets.
func (o routeOption) functions() []string {
	if o.name == "Majority" {
		return []string{"WithMajority", "WithGracePeriod"}
	}
	return []string{"With" + o.name}
}

// bothOptions combines two options, whose parameter type is not exported.
func bothOptions[T any](a, b func(T)) func(T) {
	return func(options T) { a(options); b(options) }
}

// optionMix assigns options to the holder and the waiter.
type optionMix struct {
	name           string
	holder, waiter []routeOption
}

// optionMixes returns each option on both sides and on either side alone, each
// compatible pair on both sides, and each conflicting pair split between them.
func optionMixes() []optionMix {
	mixes := []optionMix{{name: "defaults"}}
	for i, a := range routeOptions {
		one := []routeOption{a}
		mixes = append(mixes, optionMix{a.name, one, one})
		if a.group != keyGroup {
			mixes = append(mixes,
				optionMix{a.name + " then defaults", one, nil},
				optionMix{"defaults then " + a.name, nil, one})
		}
		for j, b := range routeOptions {
			switch pair := []routeOption{a, b}; {
			case a.group != b.group && i < j:
				mixes = append(mixes, optionMix{a.name + "," + b.name, pair, pair})
			case a.group == b.group && i != j && a.group != keyGroup:
				mixes = append(mixes, optionMix{a.name + " then " + b.name, one, pair[1:]})
			}
		}
	}
	return mixes
}

// routeStore is one kind of store, with the features that it documents.
type routeStore struct {
	name      string
	servers   int
	permits   int
	queues    bool // waiting processes are queued
	handoff   bool
	handover  bool
	refuses   []string // names of unsupported options
	newLocker func(clients []redis.UniversalClient, memory *locktest.Memory) *lock.Locker

	// On a read-write lock, newLocker returns the write side.
	readWrite, holderReads, waiterReads bool
}

// readWriteStore returns the row for one order of readers and writers.
func readWriteStore(name string, holderReads, waiterReads bool) routeStore {
	return routeStore{
		name: name, servers: 1, permits: 1, queues: true, handover: true,
		readWrite: true, holderReads: holderReads, waiterReads: waiterReads,
		refuses: []string{"Linger", "Key"},
		newLocker: func(c []redis.UniversalClient, _ *locktest.Memory) *lock.Locker {
			_, write := rwlock.New(c[0])
			return write
		},
	}
}

var routeStores = []routeStore{
	{
		name: "single", servers: 1, permits: 1, queues: true, handoff: true, handover: true,
		newLocker: func(c []redis.UniversalClient, _ *locktest.Memory) *lock.Locker {
			return lock.New(c[0])
		},
	},
	{
		name: "semaphore", servers: 1, permits: 2, queues: true, handover: true,
		refuses: []string{"Linger"},
		newLocker: func(c []redis.UniversalClient, _ *locktest.Memory) *lock.Locker {
			return semaphore.New(c[0], 2)
		},
	},
	{
		name: "redlock", servers: 3, permits: 1, queues: true, handoff: true,
		refuses: []string{"GracePeriod", "Majority", "Replicas"},
		newLocker: func(c []redis.UniversalClient, _ *locktest.Memory) *lock.Locker {
			return redlock.New(c)
		},
	},
	{
		name: "locktest", permits: 1, handoff: true, handover: true,
		newLocker: func(_ []redis.UniversalClient, m *locktest.Memory) *lock.Locker {
			return lock.NewWithStore(m)
		},
	},
	readWriteStore("writer after writer", false, false),
	readWriteStore("writer after reader", true, false),
	readWriteStore("reader after writer", false, true),
}

// lockRoute is one way to obtain a lock. The holder has the last of the names.
type lockRoute struct {
	name   string
	names  []string
	local  bool          // holder and waiter are variants of one Locker
	delay  time.Duration // from the holder's grant until the waiter arrives
	wait   time.Duration // how long the holder makes the waiter wait
	ticket bool          // the holder calls Handover instead of Release
}

// The waits end outside the fairness window. That of DoAll stalls, so the first
// name is released and acquired again.
var routes = []lockRoute{
	{name: "free", names: []string{"a"}},
	{name: "queue", names: []string{"a"}, wait: 300 * time.Millisecond},
	{
		name: "handoff", names: []string{"a"}, local: true,
		delay: 290 * time.Millisecond, wait: 10 * time.Millisecond, // pollers end handoffs at 20 ms
	},
	{name: "soon after", names: []string{"a"}, local: true},
	{name: "DoAll soon after", names: []string{"a", "b"}, local: true},
	{name: "DoAll free", names: []string{"a", "b"}},
	{name: "DoAll waiting", names: []string{"a", "b"}, wait: 1200 * time.Millisecond},
	{name: "Resume", names: []string{"a"}, delay: 100 * time.Millisecond, ticket: true},
}
