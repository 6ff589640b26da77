package integration

// This file holds the kinds of lock that meet the lossy faults.

import (
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

type lockKind string

const (
	plainLock     lockKind = "lock"
	twoPermits    lockKind = "semaphore"
	readWriteLock lockKind = "read-write lock"
)

// contender is one process's Locker.
type contender struct {
	*lock.Locker
	reads bool
}

// newContender returns a Locker of kind k. Only a read-write lock heeds reads.
func (k lockKind) newContender(rdb redis.UniversalClient, reads bool, opts ...lock.Option) contender {
	switch k {
	case twoPermits:
		return contender{Locker: semaphore.New(rdb, 2, opts...)}
	case readWriteLock:
		read, write := rwlock.New(rdb, opts...)
		if reads {
			return contender{read, true}
		}
		return contender{Locker: write}
	}
	return contender{Locker: lock.New(rdb, opts...)}
}

// holding is a grant to a contender.
type holding struct {
	*lock.Lock
	reads bool
}

// permit returns the number of h's permit, or -1 if that is unknown or k has none.
func (k lockKind) permit(h holding) int {
	if k == twoPermits {
		return semaphore.Place(h.Lock)
	}
	return -1
}

// excludes reports whether the other holders of a name leave no room for h.
func (k lockKind) excludes(others []holding, h holding) bool {
	if k == twoPermits {
		samePermit := func(other holding) bool { return k.permit(h) >= 0 && k.permit(other) == k.permit(h) }
		return len(others) >= 2 || slices.ContainsFunc(others, samePermit)
	}
	return slices.ContainsFunc(others, func(other holding) bool { return !other.reads || !h.reads })
}
