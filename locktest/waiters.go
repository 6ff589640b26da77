package locktest

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lock/lock/driver"
)

// maxListedWaiters is the documented limit of driver.Info.Waiters.
const maxListedWaiters = 100

// waiter is an entry in a Memory's wait queue.
type waiter struct {
	driver.Waiter
	token string
}

var errNotSubscribed = errors.New("locktest: no subscription to reuse")

// ListenForGrants implements driver.Queuer. The wait queue of a Memory only records who
// is waiting: a release wakes all waiters instead of granting the lock to the
// first. A waiter that has given up is therefore never granted a lock, which
// would still be held at the end of the test.
func (m *Memory) ListenForGrants(
	ctx context.Context, key driver.Key, ready bool, notify func(driver.Grant),
) (stop func(), err error) {
	if ready {
		return nil, errNotSubscribed
	}
	return m.Listen(ctx, key, func(string) { notify(driver.Grant{}) })
}

// enqueueLocked queues the request's token, unless it is queued already, and
// returns its entry.
func (m *Memory) enqueueLocked(r *driver.AcquireRequest) string {
	if key := r.Key.Lock; m.positionLocked(key, r.Token) < 0 {
		w := waiter{Owner: r.Owner, Since: time.Now(), token: r.Token}
		m.waiters[key] = append(m.waiters[key], w)
	}
	return r.Token
}

// dequeue removes the token's entry, and reports whether it had one. A token
// with an entry does not hold the key.
func (m *Memory) dequeue(key, token string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.dequeueLocked(key, token)
}

func (m *Memory) dequeueLocked(key, token string) bool {
	i := m.positionLocked(key, token)
	if i < 0 {
		return false
	}
	m.waiters[key] = slices.Delete(m.waiters[key], i, i+1)
	if len(m.waiters[key]) == 0 {
		delete(m.waiters, key)
	}
	return true
}

// positionLocked returns the index of the token's entry, or -1.
func (m *Memory) positionLocked(key, token string) int {
	return slices.IndexFunc(m.waiters[key], func(w waiter) bool { return w.token == token })
}
