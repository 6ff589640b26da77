package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"strings"
	"sync"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
)

// Info is the state of a lock. See [driver.Info] for its fields.
type Info = driver.Info

// Inspect returns who holds a lock, for how long, and who is waiting for it. A
// free lock is not an error. The error is an [*Error].
//
// Use Inspect to monitor a lock, or to route a request to its holder (see
// [WithOwner]). Unlike the Holder of an [Error], it also names the holder during
// a grace period. The result may already be stale, so it is no substitute for
// holding the lock.
//
// The waiters are the Lockers that have queued in Redis, and do not include
// goroutines that wait within the holder's Locker. A waiter that has crashed can
// stay listed until the next grant.
//
// On a read-write lock with tens of thousands of readers, Inspect is slow and
// can fail: see package rwlock.
func (l *Locker) Inspect(ctx context.Context, name string) (Info, error) {
	name = strings.Clone(name)
	in, err := l.inspector()
	if err == nil {
		_, err = l.checkedKey(name)
	}
	if err != nil {
		return Info{Name: name}, opError("inspect", name, err)
	}
	i, err := in.Inspect(ctx, l.allKeys(name))
	i.Name = name
	return i, opError("inspect", name, err)
}

// List yields the [Info] of each locked name that matches a Redis SCAN pattern,
// such as "job:*". An empty pattern matches all names. The sequence ends after
// an error.
//
// List scans all keys of every primary in pages, which is slow with millions of
// keys but does not block Redis. It may miss locks that are acquired or
// released meanwhile, and finds none if a client hook rewrites keys.
func (l *Locker) List(ctx context.Context, pattern string) iter.Seq2[Info, error] {
	pattern = strings.Clone(pattern)
	return func(yield func(Info, error) bool) {
		in, err := l.inspector()
		if err == nil {
			err = checkLength("pattern", pattern, maxName)
		}
		if err != nil {
			yield(Info{}, opError("list", pattern, err))
			return
		}
		if l.opts.key != nil {
			yield(Info{}, opError("list", pattern, fmt.Errorf(
				"%w: cannot derive lock names from keys chosen by WithKey", errors.ErrUnsupported)))
			return
		}
		prefix := schema.LockKey(l.prefix(), "")
		keysOf := func(lock string) driver.Key { return l.allKeys(strings.TrimPrefix(lock, prefix)) }
		for i, err := range inspectAll(ctx, in, scanPattern(prefix, pattern), keysOf) {
			i.Name = strings.TrimPrefix(i.Name, prefix)
			if !yield(i, opError("list", pattern, err)) {
				return
			}
		}
	}
}

// Break revokes a lock whose holder hangs. It does not grant the lock to anyone
// else while the holder's lease is still valid. The holder's next renewal,
// which is due within a third of its TTL, fails and cancels the lock's context.
// The cause matches [ErrBroken] and includes reason. If the lease has passed to
// another goroutine by then, that goroutine's context is cancelled.
//
// The next waiter gets the lock when the holder releases it or the lease
// expires. Code that ignores its context keeps running after that; if that is
// unacceptable, stop its process first. A [Claim] stays in place until it is released
// or expires, but cannot be extended.
//
// For a stop button, or to let a newer request interrupt a running one, copy [this example]
// instead. Break is too slow for that, and a late call would revoke the next holder's lock.
//
// Break refuses a reason that is longer than 200 bytes, or has characters that
// [WithOwner] would replace. It adds the Locker's owner to the reason. The error is
// an [*Error], and matches [ErrNotHeld] if the lock is free.
//
// [this example]: https://pkg.go.dev/github.com/lock/lock#example-package-NewestRequestWins
func (l *Locker) Break(ctx context.Context, name, reason string) error {
	return l.breakLock(ctx, name, reason, false)
}

// BreakNow deletes a lock's key and grants the lock to the next waiter at once.
// Use it only if the holder is dead or its work has stopped. A live holder does not
// notice until its next renewal, and until then there are two holders. The holder of a
// [Claim] notices only when it extends or releases the claim. During a grace period, a
// renewal may restore the key, so use [Locker.Break].
//
// BreakNow acts on whoever holds the name when the command arrives. That can be a
// live waiter that has taken over since you called [Locker.List] or [Locker.Inspect].
// So the safest way to recover a dead process's locks is to wait for their TTL.
// If you cannot, let only one process at a time list and break them. Have it skip any
// lock that could expire, and so pass to a waiter, before the call arrives.
func (l *Locker) BreakNow(ctx context.Context, name string) error {
	return l.breakLock(ctx, name, "", true)
}

func (l *Locker) breakLock(ctx context.Context, name, reason string, now bool) error {
	in, err := l.inspector()
	_, invalid := l.checkedKey(name)
	if err = cmp.Or(err, invalid, schema.CheckText(reason)); err != nil {
		return opError("break", name, err)
	}
	if reason = strings.Clone(reason); l.opts.owner != "" {
		reason = strings.TrimSuffix("by "+l.opts.owner+": "+reason, ": ")
	}
	key := l.allKeys(name)
	defer l.core.coordinator.ExpireLingering(key.Lock) // or a local caller could still take it
	return opError("break", name, in.Break(ctx, driver.BreakRequest{Key: key, Reason: reason, Now: now}))
}

// inspector returns the store as an Inspector, or errors.ErrUnsupported.
func (l *Locker) inspector() (driver.Inspector, error) {
	if in, ok := l.core.store.(driver.Inspector); ok {
		return in, nil
	}
	return nil, cmp.Or(l.core.unusable,
		fmt.Errorf("%w: the Store does not implement driver.Inspector", errors.ErrUnsupported))
}

// inspectBatchSize is how many locks List inspects concurrently.
const inspectBatchSize = 64

// scanPattern returns the SCAN pattern for keys that consist of the literal
// prefix and a match of names. An empty names matches everything.
func scanPattern(prefix, names string) string {
	escape := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`)
	return escape.Replace(prefix) + cmp.Or(names, "*")
}

// inspectAll yields each held or kept lock that matches pattern, and stops
// after an error. keysOf maps a lock key to all keys of that lock. SCAN can
// repeat keys, so inspectAll stores a hash of each to skip duplicates.
func inspectAll(
	ctx context.Context, in driver.Inspector, pattern string, keysOf func(lock string) driver.Key,
) iter.Seq2[driver.Info, error] {
	return func(yield func(driver.Info, error) bool) {
		seed, seen := maphash.MakeSeed(), map[uint64]struct{}{}
		var batch []driver.Key
		for lock, err := range in.Keys(ctx, pattern) {
			if err != nil {
				yield(driver.Info{}, err)
				return
			}
			hash := maphash.String(seed, lock)
			if _, dup := seen[hash]; dup {
				continue
			}
			seen[hash] = struct{}{}
			batch = append(batch, keysOf(lock))
			if len(batch) == inspectBatchSize {
				if !inspectBatch(ctx, in, batch, yield) {
					return
				}
				batch = batch[:0]
			}
		}
		inspectBatch(ctx, in, batch, yield)
	}
}

// inspectBatch inspects locks concurrently and yields them in order. It reports
// whether the iteration should continue.
func inspectBatch(
	ctx context.Context, in driver.Inspector, batch []driver.Key, yield func(driver.Info, error) bool,
) bool {
	infos, errs := make([]driver.Info, len(batch)), make([]error, len(batch))
	var wg sync.WaitGroup
	for i, key := range batch {
		wg.Go(func() {
			infos[i], errs[i] = in.Inspect(ctx, key)
			infos[i].Name = key.Lock
		})
	}
	wg.Wait()
	for i := range batch {
		if errs[i] != nil {
			yield(driver.Info{}, errs[i])
			return false
		}
		// Skip locks that have been freed since the scan.
		if (infos[i].Held || infos[i].Kept) && !yield(infos[i], nil) {
			return false
		}
	}
	return true
}
