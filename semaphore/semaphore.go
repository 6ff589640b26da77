// Package semaphore lets up to n holders run a critical section at a time,
// across all processes that share a Redis. Use it to limit concurrent calls to
// a service, or to share licences.
//
//	four := semaphore.New(rdb, 4) // once; share it like any Locker
//	err := four.Do(ctx, "thumbnails", func(ctx context.Context) error {
//		return render(ctx)
//	})
//
// [New] returns a [lock.Locker] in which each name has n permits, called places
// in the API. The guarantees of a lock apply to each permit: it has one holder,
// the holder's context is cancelled before its lease can expire, and waiting
// Lockers take turns. The permit of a dead process is freed when
// its TTL expires. The [glossary] defines the terms that this package uses.
//
// A semaphore differs from a lock in these ways:
//
//   - With lock.WithFencing each holder has a [Place], a number from 0 to n-1
//     that is unique among current holders. Fences increase with each grant
//     across all permits, so a resource must check them per permit.
//   - Within a process, the order of waiters is approximate, because several
//     goroutines ask Redis at the same time while permits are free.
//   - An error that matches ErrHeld names only one of the holders.
//   - A holder that asks for a second permit of the same name gets
//     lock.ErrReentrant, because n such holders would deadlock.
//   - A released permit always goes back to Redis, so each hold costs one round
//     trip to acquire and one to release. WithMaxHandoffs has no effect. With
//     WithLinger, acquiring fails with errors.ErrUnsupported.
//   - With lock.WithGracePeriod, a holder whose permit Redis has lost gets
//     lock.ErrLost instead of writing it again. The limit of n still holds.
//   - Once and leader.Run fail unless the name has exactly one permit, because
//     the holder of each permit would run the job. That includes a name that
//     has more permits after a [Resize].
//   - With lock.WithClockFencing, fences keep increasing after data loss if the
//     name was granted at most 20 times in any 20 ms. That option's other
//     limits apply too.
//   - A semaphore does not exclude a lock of the same name: its keys start
//     with the prefix and "semaphore:". In addition to the commands of a lock,
//     the server must allow HGET, HSET, HDEL, HLEN, HKEYS, HRANDFIELD, DEL,
//     PTTL, PEXPIRE and TIME.
//
// If Redis loses its data, the limit of n holds whenever a lock would stay
// exclusive: see lock.WithGracePeriod. If a job needs several permits,
// acquire them under a plain lock, or else jobs that each have some can block
// each other.
//
// All processes must use the same n. While a name has holders, a caller with
// another n gets [ErrPlaces]. [Resize] changes n without those errors.
//
// # Inspecting and breaking
//
// Each call of Inspect, List, Break or BreakNow acts on one permit of a name,
// which it chooses by the permit's status. A permit in use is either held,
// broken (revoked by Break), or kept. A kept permit has no holder, but
// lock.WithMinHold or Once still blocks it.
//
//   - Inspect, List and Break choose a held permit, else a kept one, else a
//     broken one. So a second Break breaks a second holder.
//   - BreakNow frees a broken permit, else a kept one, else a held one.
//
// Among permits with the same status, the call chooses the one that expires
// first. If all holders use the same TTL, that is the permit of a dead holder,
// once the dead holder has missed a renewal, unless that permit was extended or is
// a scheduled job's (see lock.WithRetryWindow). So to evict a dead holder, check
// that Inspect shows it, and then call Break followed by BreakNow.
//
// A holder cannot be selected by name, and BreakNow is not idempotent: when the
// broken permit has been freed or has expired, it evicts another holder, which
// may be alive. Do not retry it blindly. Break alone is always safe.
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package semaphore

import (
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/schema"
)

// Max is the largest number of permits.
const Max = 1000

// ErrPlaces means that the name is in use with a different number of permits.
// Retrying does not help: see [Resize].
var ErrPlaces = driver.ErrPlaces

// New returns a Locker that allows up to n concurrent holders of each name. It
// does no I/O. It panics if n is not between 1 and [Max], or if [lock.New]
// would.
func New(rdb redis.UniversalClient, n int, opts ...lock.Option) *lock.Locker {
	return lock.NewWithStore(NewStore(rdb, n), opts...)
}

// NewStore returns the Store that New uses, for callers that wrap it. The
// wrapper must also implement [driver.Semaphore].
func NewStore(rdb redis.UniversalClient, n int) lock.Store {
	if err := checkPermits(n); err != nil {
		panic("semaphore: " + err.Error())
	}
	return store{lock.NewStore(rdb).(*redisstore.Store).WithKind(schema.Semaphore, n, luaFiles), n}
}

func checkPermits(n int) error {
	if n < 1 || n > Max {
		return fmt.Errorf("got %d permits; need 1 to %d", n, Max)
	}
	return nil
}

// Place returns the number of lk's permit, from 0 to n-1. No other holder has
// that number until the lease ends. The number is encoded in the fence, so
// Place returns -1 unless the Locker uses [lock.WithFencing] or
// [lock.WithClockFencing].
//
// If the number is an index into a list, every process needs the longer list before
// the semaphore grows. To go from three permits to four, call [Resize] with 3, deploy
// the new list and n = 4 within a day, and then call Resize with 4.
func Place(lk *lock.Lock) int {
	if lk.Fence() == 0 {
		return -1
	}
	return schema.PermitOf(int64(lk.Fence()))
}

// store is a semaphore on one Redis server or Redis Cluster.
type store struct {
	*redisstore.Store
	n int
}

var (
	_ driver.Semaphore = store{}
	_ driver.KeySharer = store{}
)

// Places implements [driver.Semaphore].
func (s store) Places() int { return s.n }

// SharesKeys implements [driver.KeySharer].
func (s store) SharesKeys(other driver.Store) bool {
	o, ok := other.(store)
	return ok && s.Store.SharesKeys(o.Store)
}
