package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/redis/go-redis/v9"
)

// checkEviction fails if Redis may evict keys. Outcomes have a TTL, so they would go
// before the balances, and a repeated transfer would be applied again. The check
// waits until Redis is available, and only warns if Redis does not report its policy.
func checkEviction(ctx context.Context, rdb redis.UniversalClient) error {
	info, err := memoryInfo(ctx, rdb)
	for ; err != nil; info, err = memoryInfo(ctx, rdb) {
		log.Print("waiting for Redis: ", err)
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return nil // a shutdown
		}
	}
	switch policy := info.Item("Memory", "maxmemory_policy"); {
	case policy == "noeviction":
	case policy == "":
		log.Print("warning: cannot read maxmemory-policy; unless it is noeviction, transfers can be applied twice")
	case info.Item("Memory", "maxmemory") == "0":
		log.Print("warning: set maxmemory-policy to noeviction before you set maxmemory")
	default:
		return fmt.Errorf("refusing to start: with the maxmemory-policy %s, Redis can evict outcomes, "+
			"and transfers are then applied twice; use a server with the policy noeviction", policy)
	}
	return nil
}

// memoryInfo uses INFO, because hosted services refuse CONFIG. If INFO is refused too, the result is empty.
func memoryInfo(ctx context.Context, rdb redis.UniversalClient) (info *redis.InfoCmd, err error) {
	err = rdb.Watch(ctx, func(tx *redis.Tx) error { // on a cluster, this reaches the primary that has our keys
		info = tx.InfoMap(ctx, "memory")
		if reply, ok := errors.AsType[redis.Error](info.Err()); ok && !redis.HasErrorPrefix(reply, "BUSY") {
			return nil
		}
		return info.Err()
	}, stream)
	return info, err
}
