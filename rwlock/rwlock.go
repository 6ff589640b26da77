// Package rwlock lets many readers or one writer hold a name, across all
// processes that share a Redis server or Redis Cluster.
//
//	read, write := rwlock.New(rdb) // once; share them like any Locker
//	err := read.Do(ctx, "catalog", serve)
//	err = write.Do(ctx, "catalog", rebuild)
//
// Each holder has its own lease, with the guarantees of package lock: the lease
// is renewed automatically, and the holder's context is cancelled before a
// conflicting holder can start. If a holder dies, its lease expires after its
// own TTL, however long the other readers stay. The [glossary] defines the
// terms that this package uses.
//
// # Order
//
// Readers and writers wait in one queue, in which their Lockers take turns. While
// a writer is waiting, new readers have to wait behind it, and their TryAcquire
// and TryDo calls fail. Readers that are next to each other in the queue are
// admitted together.
//
// All readers that wait in one Locker share one position in the queue. They are
// therefore admitted together too, even if some of them arrived after a writer
// of another Locker. The writers of one Locker join the queue one at a time. If
// such a writer gives up, another writer of that Locker inherits its position
// only if it was already waiting when the position was taken.
//
// If a waiting writer gives up, the readers behind it are admitted at once. If
// the writer dies, those readers are delayed by less than a second, or by about
// two seconds if the writer's connection stays open. If the dead writer is
// granted the lock before its death is noticed, the readers wait until that
// lease expires. If a reader dies, a waiting writer and the readers behind it
// wait until the dead reader's lease expires.
//
// If the first waiter does not contact Redis for 1.5 s, all waiters have to
// queue again, and new readers can then get ahead of a live writer. A client
// that is not allowed to use pub/sub polls outside the queue, and can starve.
//
// # Writing after a read
//
// If a reader finds that it must write, return from the reader's function, and
// then acquire the write lock with the outer context. Another writer may run
// between the two calls, so check again whether the write is still needed.
//
// # Differences from a lock
//
//   - A holder that acquires either side of the same name again gets
//     lock.ErrReentrant. A lock cannot be upgraded or downgraded: a handover
//     ticket or a claim's token works only on the side that issued it, except
//     in ReleaseClaim.
//   - If a reader acquires a second read lock with an unrelated context, the
//     library cannot detect the mistake. The call usually succeeds, so tests may
//     pass, but it deadlocks whenever a writer is waiting.
//   - Only writers get fences, whichever fencing option you use. A reader's
//     fence is zero, so nothing protects a reader whose process stalls.
//   - An error that matches ErrHeld names only one holder. If a reader is
//     refused because a writer is waiting, the error names one of the current
//     readers.
//   - WithMinHold on a reader keeps out only writers. On a writer, it keeps out
//     both readers and writers. The done mark of Once also keeps out both, so
//     give a Once job a name of its own.
//   - Inspect, List, Break and BreakNow act on the whole lock, whichever side
//     you call them on. Info.Readers lists the readers. A break revokes all
//     readers, but not atomically, so after an error only some of them may be
//     revoked.
//   - Those four calls block Redis for roughly 10 µs per reader, and with
//     100,000 readers they can time out and return lock.ErrUnknown. To count
//     readers cheaply, run HLEN on the key from Locker.Key; that count can
//     include expired ones. The first command after many readers have died also
//     takes time for each of them.
//   - Every acquisition and every release costs one round trip. WithMaxHandoffs
//     and WithPollers have no effect.
//   - With WithLinger or WithKey, acquiring fails with [errors.ErrUnsupported].
//     Once, WithExclusive and leader.Run fail in the same way on the read side.
//   - With WithGracePeriod, a holder whose lease Redis has lost gets
//     lock.ErrLost instead of writing it again. No conflicting holder can start
//     before that.
//   - While a cluster migrates the name's slot, holders keep the lock and can
//     release it, but acquiring can fail. Acquire then retries, and TryAcquire
//     returns the error.
//   - A read-write lock does not exclude a lock or a semaphore of the same
//     name: its keys start with the prefix and "readwrite:". In addition to the
//     commands of a lock and its wait queue, the server must allow HGET, HSET,
//     HDEL, HLEN, HKEYS, HRANDFIELD, LRANGE and TIME.
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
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

// New returns the two sides of a read-write lock, and applies opts to both. It
// does no I/O. It panics in the same cases as [lock.New].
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

var (
	_ driver.ReadWriter = store{}
	_ driver.KeySharer  = store{}
)

// Places implements [driver.Semaphore].
func (s store) Places() int { return s.holders }

// Reads implements [driver.ReadWriter].
func (s store) Reads() bool { return s.holders > 1 }

// SharesKeys implements [driver.KeySharer]. Both sides use the same keys.
func (s store) SharesKeys(other driver.Store) bool {
	o, ok := other.(store)
	return ok && s.Store.SharesKeys(o.Store)
}
