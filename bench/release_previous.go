//go:build ignore

// Only versusRelease builds this file, once it has extracted the module that it imports.

package main

import (
	"context"

	"github.com/redis/go-redis/v9"

	"previous/lock"
)

func init() {
	previousOn = func(rdb *redis.Client, w *workload) *session {
		l := lock.New(rdb, lock.WithTTL(ttl))
		if w.clockFences {
			l = l.With(lock.WithClockFencing())
		}
		if w.grace != nil {
			l = l.With(lock.WithGracePeriod(*w.grace))
		}
		return &session{
			acquire: func(ctx context.Context, name string) (releaser, error) { return l.Acquire(ctx, name) },
		}
	}
}
