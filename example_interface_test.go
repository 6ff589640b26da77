package lock_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// namedLocks implements an interface that locks and unlocks by name, such as CertMagic's.
type namedLocks struct {
	locker *lock.Locker // without WithMaxWait, because another process may work for minutes
	mu     sync.Mutex
	holds  map[string]namedHold
}

type namedHold struct {
	lk       *lock.Lock
	unlocked chan struct{}
}

var errNotLocked = errors.New("this process has not locked the name")

// Lock waits until it holds name or ctx ends.
func (n *namedLocks) Lock(ctx context.Context, name string) error {
	for {
		lk, err := n.locker.Acquire(ctx, name)
		if err != nil {
			return err
		}
		n.mu.Lock()
		former, taken := n.holds[name]
		if !taken {
			n.holds[name] = namedHold{lk, make(chan struct{})}
			n.mu.Unlock()
			return nil
		}
		n.mu.Unlock()
		// Another goroutine has lost the lock, and its Unlock would release ours. Wait for that call.
		_ = lk.Release(ctx)
		select {
		case <-former.unlocked:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Unlock releases name. The error matches lock.ErrLost if the work may not have been exclusive.
func (n *namedLocks) Unlock(ctx context.Context, name string) error {
	n.mu.Lock()
	hold, ok := n.holds[name]
	delete(n.holds, name)
	n.mu.Unlock()
	if !ok {
		return errNotLocked
	}
	close(hold.unlocked)
	return hold.lk.Release(ctx)
}

// RenewLockLease only reports a loss, because the library renews the lock. With
// Lock.Extend, a holder that crashed would block the name for the whole duration.
func (n *namedLocks) RenewLockLease(_ context.Context, name string, _ time.Duration) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if hold, ok := n.holds[name]; ok {
		return context.Cause(hold.lk.Context())
	}
	return errNotLocked
}

func newNamedLocks(rdb redis.UniversalClient) *namedLocks {
	return &namedLocks{locker: lock.New(rdb), holds: map[string]namedHold{}}
}

// Some packages ask for an interface with Lock and Unlock. Such an interface cannot stop the
// work when the lock is lost, so use Locker.Do wherever you have the choice. After a loss, this
// implementation makes the process's other callers wait until the former holder calls Unlock.
func Example_lockAndUnlockByName() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx, locks := context.Background(), newNamedLocks(rdb)
	defer locks.locker.Wait(ctx)

	if err := locks.Lock(ctx, "example.com"); err != nil {
		panic(err)
	}
	fmt.Println("renew:", locks.RenewLockLease(ctx, "example.com", 24*time.Hour))
	fmt.Println("unlock:", locks.Unlock(ctx, "example.com"))
	// Output:
	// renew: <nil>
	// unlock: <nil>
}
