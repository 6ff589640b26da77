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

// Info is what Locker.Inspect tells of a lock. For its fields: go doc driver.Info.
type Info = driver.Info

// Inspect asks Redis who holds a lock, for how long, and who waits for it. A lock that nobody holds is no error. It is for those who
// run a service: what it says may be over by now, so it is no way to find out whether to go on. The error is an *Error.
func (l *Locker) Inspect(ctx context.Context, name string) (Info, error) {
	in, err := l.inspector()
	if err == nil {
		_, err = l.checkedKey(name)
	}
	if err != nil {
		return Info{Name: name}, failed("inspect", name, err)
	}
	i, err := in.Inspect(ctx, l.wholeKey(name))
	i.Name = name
	return i, failed("inspect", name, err)
}

// List returns, for each held lock whose name matches a pattern, what Inspect returns. The pattern is one of Redis' SCAN, such as "job:*"; an
// empty one matches all. It looks at all keys of each primary, in pages, so it takes a while where there are millions, but it holds up nobody. Locks
// that come or go meanwhile may be missing, and all are where a hook of the client writes other keys. After an error the loop ends.
func (l *Locker) List(ctx context.Context, pattern string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		in, err := l.inspector()
		if err == nil {
			err = checkLength("pattern", pattern, maxName)
		}
		if err != nil {
			yield(Info{}, failed("list", pattern, err))
			return
		}
		if l.opts.key != nil {
			yield(Info{}, failed("list", pattern, fmt.Errorf("%w: nothing tells the names of keys that WithKey has chosen", errors.ErrUnsupported)))
			return
		}
		before := schema.LockKey(l.prefix(), "")
		find := func(lock string) driver.Key { return l.wholeKey(strings.TrimPrefix(lock, before)) }
		for i, err := range inspectAll(ctx, in, scanPattern(before, pattern), find) {
			i.Name = strings.TrimPrefix(i.Name, before)
			if !yield(i, failed("list", pattern, err)) {
				return
			}
		}
	}
}

// Break opens a lock whose holder hangs, and never gives it away while the holder's lease is valid. The holder's next renewal fails,
// so its context ends, within a third of its TTL, with a cause that matches ErrBroken and has the reason. The next gets the lock as
// soon as the holder releases it, and at the latest when its lease ends. Code that hangs and does not look at its context goes on
// after that: if this must not be, stop its process first. If the holder's process has handed the lock on meanwhile, without asking
// Redis, the goroutine that has it now is told. The reason is up to 200 bytes of printable text; the text of WithOwner is added.
//
// The error is an *Error. It matches ErrNotHeld if nobody holds the lock.
func (l *Locker) Break(ctx context.Context, name, reason string) error {
	return l.breakLock(ctx, name, reason, false)
}

// BreakNow deletes the key of a lock, and gives it to the next in line at once. Use it only if the holder is known to be dead: one that
// lives does not hear of it before its next renewal, and two are in the critical section until then.
func (l *Locker) BreakNow(ctx context.Context, name string) error {
	return l.breakLock(ctx, name, "", true)
}

func (l *Locker) breakLock(ctx context.Context, name, reason string, now bool) error {
	in, err := l.inspector()
	_, invalid := l.checkedKey(name)
	if err = cmp.Or(err, invalid, schema.CheckText(reason)); err != nil {
		return failed("break", name, err)
	}
	if l.opts.owner != "" {
		reason = strings.TrimSuffix("by "+l.opts.owner+": "+reason, ": ")
	}
	return failed("break", name, in.Break(ctx, driver.BreakRequest{Key: l.wholeKey(name), Reason: reason, Now: now}))
}

// inspector returns what looks after locks for those who run a service.
func (l *Locker) inspector() (driver.Inspector, error) {
	if in, ok := l.core.store.(driver.Inspector); ok {
		return in, nil
	}
	return nil, fmt.Errorf("%w by this Store", errors.ErrUnsupported)
}

// inspectBatchSize is how many locks are asked about at a time.
const inspectBatchSize = 64

// scanPattern returns the pattern of the keys of the names that match one as SCAN's; an empty one matches all. before is what the keys begin
// with.
func scanPattern(before, names string) string {
	if names == "" {
		names = "*"
	}
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`).Replace(before) + names
}

// inspectAll tells, once for each lock that is held or kept, what is known of it. find says which key is meant by that of a lock. After an error
// nothing follows. It remembers a hash for each lock.
func inspectAll(ctx context.Context, in driver.Inspector, pattern string, find func(lock string) driver.Key) iter.Seq2[driver.Info, error] {
	return func(yield func(driver.Info, error) bool) {
		seed, seen := maphash.MakeSeed(), map[uint64]struct{}{}
		var some []driver.Key
		for lock, err := range in.Keys(ctx, pattern) {
			if err != nil {
				yield(driver.Info{}, err)
				return
			}
			hash := maphash.String(seed, lock)
			if _, twice := seen[hash]; twice {
				continue
			}
			seen[hash] = struct{}{}
			if some = append(some, find(lock)); len(some) == inspectBatchSize {
				if !inspectBatch(ctx, in, some, yield) {
					return
				}
				some = some[:0]
			}
		}
		inspectBatch(ctx, in, some, yield)
	}
}

// inspectBatch asks about some locks side by side, and tells of them in order. It returns false if no more is wanted.
func inspectBatch(ctx context.Context, in driver.Inspector, some []driver.Key, yield func(driver.Info, error) bool) bool {
	infos, errs := make([]driver.Info, len(some)), make([]error, len(some))
	var wg sync.WaitGroup
	for i, key := range some {
		wg.Go(func() {
			infos[i], errs[i] = in.Inspect(ctx, key)
			infos[i].Name = key.Lock
		})
	}
	wg.Wait()
	for i := range some {
		if errs[i] != nil {
			yield(driver.Info{}, errs[i])
			return false
		}
		if (infos[i].Held || infos[i].Kept) && !yield(infos[i], nil) { // else it has ended meanwhile
			return false
		}
	}
	return true
}
