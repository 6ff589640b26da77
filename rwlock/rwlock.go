// Package rwlock lets many readers or one writer hold a name, across all
// processes that share a Redis server or Redis Cluster.
//
//	read, write := rwlock.New(rdb) // once; share them like any Locker
//	err := read.Do(ctx, "catalog", serve)
//	err = write.Do(ctx, "catalog", rebuild)
//
// Each holder has its own lease, with the guarantees of a lock: it is renewed,
// and the holder's context is cancelled before a conflicting holder can start. A
// dead holder's lease expires after its own TTL, whatever the others do.
//
// # Order
//
// Readers and writers wait in one queue, in order of arrival. A waiting writer
// stops new readers, also those that use a Try call. Readers that are next to
// each other in the queue are admitted together. A process takes one position
// for all readers that wait in the same Locker, so they too run together, even
// those that arrived after another writer. The writers of one Locker queue one at
// a time. One that gives up leaves its position only to a writer that was already
// waiting when it queued.
//
// A writer that gives up lets the readers behind it in at once. One that dies
// while waiting delays them by under a second, or by about two if its connection
// stays open. If it is granted the lock before its death is noticed, they wait
// until that grant expires. If Redis does not hear from the first waiter for
// 1.5 s, all waiters queue again, and new readers can get in ahead of a live
// writer. A client that is denied pub/sub polls outside the queue, and can starve.
//
// # Differences from a lock
//
//   - Taking either side inside a hold of the same name gives lock.ErrReentrant.
//     There is no upgrade or downgrade: a ticket or a claim's token works only on
//     the side that issued it, except in ReleaseClaim.
//   - Only writers get fences, with either fencing option. A reader's is zero.
//   - ErrHeld names one holder. For a reader that a waiting writer has stopped,
//     that is another reader.
//   - WithMinHold on a reader keeps out only writers. On a writer it keeps out
//     both sides, and so does the done mark of Once: give that job another name.
//   - Inspect, List, Break and BreakNow act on the whole lock, from either side.
//     Info.Readers lists the readers. A break revokes them all, but not atomically:
//     after an error, some may be revoked. These calls block Redis for a few
//     microseconds per reader, as does the first command after many have died.
//   - Each hold costs one round trip to acquire and one to release.
//     WithMaxHandoffs and WithPollers have no effect.
//   - WithGracePeriod, WithLinger and WithKey give [errors.ErrUnsupported]. So do
//     Once, WithExclusive and leader.Run on the read side.
//   - While a cluster migrates its slot, holders keep the lock and can release
//     it, but acquiring can fail: Acquire retries, and TryAcquire returns the error.
//   - It does not exclude a lock or a semaphore of the same name: its keys start
//     with the prefix and "readwrite:". In addition to the commands of a lock and
//     its wait queue, the server must allow HGET, HSET, HDEL, HLEN, HKEYS,
//     HRANDFIELD, LRANGE and TIME.
package rwlock

import (
	"embed"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/schema"
)

// MaxReaders is how many readers can hold a name at once. Further readers wait.
const MaxReaders = 100_000

// These files replace those with the same path in the lua directory of package
// lock. Start reading at lua/lib/holders.lua, then serve.lua and admit.lua.
//
//go:embed lua
var luaFiles embed.FS

// New returns the two sides of a read-write lock, both with opts. It does no
// I/O. It panics if [lock.New] would.
func New(rdb redis.UniversalClient, opts ...lock.Option) (read, write *lock.Locker) {
	readStore, writeStore := NewStores(rdb)
	return lock.NewWithStore(readStore, opts...), lock.NewWithStore(writeStore, opts...)
}

// NewStores returns the Stores that New uses, for callers that wrap them. The
// wrappers must also implement [driver.ReadWriter] and [driver.Queuer].
func NewStores(rdb redis.UniversalClient) (read, write lock.Store) {
	base := lock.NewStore(rdb).(*redisstore.Store)
	return store{base.WithKind(schema.ReadSide, MaxReaders, luaFiles), MaxReaders},
		store{base.WithKind(schema.WriteSide, 1, luaFiles), 1}
}

// store is one side of a read-write lock.
type store struct {
	*redisstore.Store
	holders int // how many it admits at once
}

// Places implements [driver.Semaphore].
func (s store) Places() int { return s.holders }

// Reads implements [driver.ReadWriter].
func (s store) Reads() bool { return s.holders > 1 }

// SharesKeys implements [driver.KeySharer]. Both sides use the same keys.
func (s store) SharesKeys(other driver.Store) bool {
	o, ok := other.(store)
	return ok && s.Store.SharesKeys(o.Store)
}
