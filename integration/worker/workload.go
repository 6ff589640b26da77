package worker

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/semaphore"
)

// workload describes a loop that acquires one of the names and holds it for a while.
type workload struct {
	locker           *lock.Locker
	store            *recordingStore // the locker's; nil if shared
	shared           bool            // the locker is the read side of a read-write lock
	claims           bool            // take claims instead of locks
	hurried          bool            // wait with short limits
	bursts           bool            // call at most once in each burstInterval
	goroutines       int
	names            []string
	ttl              time.Duration
	minHold, maxHold time.Duration // bounds on the hold time
	several          int           // the most names to acquire at once; 0 for one
}

// holdTime returns a random hold time.
func (d *workload) holdTime(rng *rand.Rand) time.Duration {
	return d.minHold + time.Duration(rng.Int64N(int64(d.maxHold-d.minHold)+1))
}

// historyName returns the history's name for a grant with the given fence.
func (d *workload) historyName(name string, f lock.Fence) string {
	if d.shared {
		return name
	}
	return d.store.permitName(name, int64(f))
}

// asClaims returns the same workload with claims in place of locks.
func (d workload) asClaims(goroutines int) workload {
	d.claims, d.goroutines = true, goroutines
	return d
}

// options returns the options that all of the worker's Lockers have.
func (c *Config) options() []lock.Option {
	opts := []lock.Option{lock.WithTTL(c.TTL), lock.WithFencing(), lock.WithLogger(slog.New(slog.DiscardHandler))}
	if c.Clock {
		opts = append(opts, lock.WithClockFencing())
	}
	if c.Strict {
		opts = append(opts, lock.WithGracePeriod(c.LongestTTL()), lock.WithMajority(3))
	}
	return opts
}

// lockWorkloads returns the workloads on Names and Kept.
func (w *worker) lockWorkloads(rdb redis.UniversalClient) []workload {
	short := workload{goroutines: w.Goroutines, names: w.Names, ttl: w.TTL, maxHold: w.MaxHold}
	var store lock.Store
	if w.Permits > 0 {
		short.store = newRecordingStore(semaphore.NewStore(rdb, w.Permits), w.rec)
		store = semaphoreStore{short.store}
	} else {
		short.store = newRecordingStore(lock.NewStore(rdb), w.rec)
		store = short.store
	}
	opts := append(w.options(), lock.WithLinger(w.Linger))
	if w.Handoffs >= 0 {
		opts = append(opts, lock.WithMaxHandoffs(w.Handoffs))
	}
	short.locker = lock.NewWithStore(store, opts...)
	all := []workload{short}
	if w.Claims {
		all = append(all, short.asClaims(2))
	}
	if ttl := w.LongestTTL(); len(w.Kept) > 0 {
		long := workload{
			locker: short.locker.With(lock.WithTTL(ttl)), store: short.store, goroutines: 2,
			names: w.Kept, ttl: ttl, minHold: w.Keep, maxHold: cmp.Or(w.Keep, 2*ttl),
		}
		all = append(all, long)
		if w.Claims {
			all = append(all, long.asClaims(1))
		}
	}
	if w.Several > 0 {
		several := short
		several.goroutines, several.several = 2, w.Several
		all = append(all, several)
	}
	return append(all, w.inBursts(short, w.Hurried, 6)...)
}
