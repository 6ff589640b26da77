package redlock

import (
	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

// Over is New for Stores of any kind.
func Over(stores []driver.Store, opts ...lock.Option) *lock.Locker {
	return lock.NewWithStore(newQuorum(stores), opts...)
}

// Quorum is the Store of Over.
func Quorum(stores []driver.Store) driver.Store { return newQuorum(stores) }

// Known tells whether all nodes are known to be different servers.
func Known(s driver.Store) bool { return s.(*quorum).ids.known.Load() }

// Given returns for how many keys tokens that were given back are remembered.
func Given(s driver.Store) int {
	q := s.(*quorum)
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.rollbacks)
}

// Tokens returns how many tokens are remembered.
func Tokens(s driver.Store) int {
	q := s.(*quorum)
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.tokens)
}

// The bounds on commands under way.
const (
	InFlight = maxUnresponsive
	ManyMore = maxInFlight
)
