package redlock

import (
	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

// NewWithStores is like New, but accepts any Stores as nodes.
func NewWithStores(stores []driver.Store, opts ...lock.Option) *lock.Locker {
	return lock.NewWithStore(newQuorum(stores), opts...)
}

// NewQuorum returns the Store that NewWithStores uses.
func NewQuorum(stores []driver.Store) driver.Store { return newQuorum(stores) }

// NodesDistinct reports whether all nodes are known to be distinct servers.
func NodesDistinct(s driver.Store) bool { return s.(*quorum).ids.known.Load() }

// PendingRollbacks returns the number of keys with a rollback pending.
func PendingRollbacks(s driver.Store) int {
	q := s.(*quorum)
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.rollbacks)
}

// TrackedTokens returns the number of tokens with acquires in flight or in doubt.
func TrackedTokens(s driver.Store) int {
	q := s.(*quorum)
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.tokens)
}

// The limits on commands in flight per node.
const (
	MaxUnresponsive = maxUnresponsive
	MaxInFlight     = maxInFlight
)
