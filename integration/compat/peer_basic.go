//go:build release_9b5a38d

package compat

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

var sentinels = map[string]error{
	"ErrHeld":  lock.ErrHeld,
	"ErrLost":  lock.ErrLost,
	"ErrStale": lock.ErrStale,
}

// newLocker ignores the config: this release has no owners and no semaphores.
func newLocker(rdb redis.UniversalClient, _ config, opts []lock.Option) *lock.Locker {
	return lock.New(rdb, opts...)
}

func (*peer) callExtended(context.Context, request) (reply, error) {
	return reply{}, errors.ErrUnsupported
}
