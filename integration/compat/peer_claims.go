//go:build !release_9b5a38d && !release_aeeb604 && !release_ffd54d9

package compat

import (
	"context"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/rwlock"
)

func init() {
	newReadWrite = func(rdb redis.UniversalClient, opts ...lock.Option) (read, write *lock.Locker) {
		return rwlock.New(rdb, opts...)
	}
	callClaim = func(ctx context.Context, l *lock.Locker, req request) (rep reply, err error) {
		var c lock.Claim
		switch req.Op {
		case "Claim":
			c, err = l.Claim(ctx, lockName, req.Token, ttl)
		case "ExtendClaim":
			c, err = l.ExtendClaim(ctx, lockName, req.Token, 2*ttl)
		default:
			err = l.ReleaseClaim(ctx, lockName, req.Token)
		}
		return reply{Token: c.Token, Fence: c.Fence}, err
	}
}
