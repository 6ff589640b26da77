// Package semaphore lets up to n run a critical section at a time, of all processes that share a Redis: for a service that takes no more than
// so many calls, licences, or workers that share out numbered parts.
//
//	four := semaphore.New(rdb, 4)
//	err := four.Do(ctx, "thumbnails", func(ctx context.Context) error {
//		return render(ctx)
//	})
//
// The Locker is that of package lock, and what is said there of a lock holds for each of the n places of a name: who has one is alone there, hears
// of its loss before another can get it, and those who wait get theirs in the order in which they came. A process that dies
// leaves its place when the TTL is over.
//
// What differs:
//
//   - With lock.WithFencing each holder has a [Place], a number from 0 to n-1 that no other has at that time. Fences rise from grant to grant,
//     over all places together: a resource that checks them has to do so for each place.
//   - Within a process the order is approximate: until the semaphore is found full,
//     goroutines ask concurrently.
//   - ErrHeld names one of the holders, not all.
//   - Who has a place and asks for another of the same name gets lock.ErrReentrant: n who do that would wait for each other.
//   - A place is not handed on within the process, so each costs a round trip to take and one to release.
//     WithMaxHandoffs changes nothing.
//   - Once and leader.Run are refused unless the name has exactly one permit, also
//     after [Resize]: each permit would run the job.
//   - With lock.WithClockFencing fences rise after a loss of data if a name was granted less than a thousand times a second.
//   - A semaphore has other keys than a lock of the same name: they begin with the prefix and "semaphore:". On those that hold it the server must
//     allow HGET, HSET, HSETNX, HDEL, HLEN, HKEYS, HRANDFIELD, EXISTS, DEL, PTTL, PEXPIRE and TIME; the rest is as for a lock.
//
// All processes must use the same n. [Resize] changes it.
//
// # Inspecting and breaking
//
// Each call acts on one permit, chosen by its status. A kept permit has no holder,
// but is blocked by lock.WithMinHold or Once.
//
//   - Inspect, List and Break choose a held permit, else a kept one, else a broken
//     one. So a second Break breaks a second holder.
//   - BreakNow frees a broken permit, else a kept one, else a held one.
//
// Among permits of the same status, the one that expires first is chosen. If all
// holders use the same TTL, that is a dead holder's once it has missed a renewal.
// To evict a dead holder, check that Inspect shows it, then call Break and BreakNow.
//
// A holder cannot be selected by name, and BreakNow is not idempotent: when the
// broken permit has been freed or has expired, it evicts another holder, which may
// be alive. Do not retry it blindly. Break alone is always safe.
package semaphore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
)

// Max is how many places there may be.
const Max = 1000

// ErrPlaces is matched by the error of one who asks for a place while others use the name with another n. Waiting does not help: see Resize.
var ErrPlaces = driver.ErrPlaces

// New returns a Locker with which up to n hold each name at a time. It does no I/O. It panics if n is not between 1 and Max, and where lock.New
// does.
func New(rdb redis.UniversalClient, n int, opts ...lock.Option) *lock.Locker {
	return lock.NewWithStore(NewStore(rdb, n), opts...)
}

// NewStore returns the Store that New uses, for those who put one of their own around it: that has to be a driver.Semaphore, too.
func NewStore(rdb redis.UniversalClient, n int) lock.Store {
	if err := check(n); err != nil {
		panic("semaphore: " + err.Error())
	}
	return store{lock.NewStore(rdb).(*redisstore.Store).WithPermits(n, prelude, acquirePrelude), n}
}

func check(n int) error {
	if n < 1 || n > Max {
		return fmt.Errorf("%d places; there may be 1 to %d", n, Max)
	}
	return nil
}

// Place returns which place the holder has, from 0 to n-1. No other has it before the lease is over. It is -1 without lock.WithFencing, as a
// place is part of a fence.
func Place(lk *lock.Lock) int {
	if lk.Fence() == 0 {
		return -1
	}
	return int(lk.Fence() % 1000)
}

// Resize sets how many places a name has, while it is in use: key is what Locker.Key says. The new n overrides what processes passed to New, for
// one day. So call it first, and deploy the new n within the day.
//
// If there are fewer places than before, nobody loses one: until enough holders have left, no others get in.
//
// Resize fails on a plain lock's key. An unused key does not exist in Redis, so
// only its spelling tells the two apart: one with "lock:" but not "semaphore:lock:"
// counts as a plain lock's. If lock.WithKey gives a semaphore such a key, hold a
// permit during the call. A free lock at any other key can't be recognised.
func Resize(ctx context.Context, rdb redis.UniversalClient, key string, n int) error {
	if err := check(n); err != nil {
		return fmt.Errorf("semaphore: resize: %w", err)
	}
	now, err := rdb.Time(ctx).Result()
	if err == nil {
		s := lock.NewStore(rdb).(*redisstore.Store).WithPermits(n, prelude, acquirePrelude)
		mayCreate := !strings.Contains(key, "lock:") || strings.Contains(key, "semaphore:lock:")
		var reply any
		reply, err = s.Run(ctx, resizeScript, 1, key, now.Add(24*time.Hour).UnixMilli(), mayCreate)
		if reply == int64(0) {
			err = errNoSemaphore
		}
	}
	if err != nil {
		return fmt.Errorf("semaphore: resize %s: %w", key, err)
	}
	return nil
}

var errNoSemaphore = errors.New("the key is a plain lock's, not a semaphore's")

// store is one on a single Redis or a Cluster.
type store struct {
	*redisstore.Store
	n int
}

// Places makes it a driver.Semaphore.
func (s store) Places() int { return s.n }

// SharesKeys is a driver.KeySharer's.
func (s store) SharesKeys(other driver.Store) bool {
	o, ok := other.(store)
	return ok && s.Store.SharesKeys(o.Store)
}
