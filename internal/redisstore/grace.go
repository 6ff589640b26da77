package redisstore

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// A grace period adds two preludes to the usual scripts. Every acquire runs
// behind lua/grace.lua. A renewal or release that has found its token missing
// is repeated behind lua/restore.lua.

func hasGrace(key *driver.Key) bool { return key.Durability != nil && key.Durability.Grace > 0 }

// appendGrace adds the epoch key and the grace period, if there is one, to a
// complete EVAL command.
func appendGrace(args []any, key *driver.Key) []any {
	if !hasGrace(key) {
		return args
	}
	keys := args[2].(int)
	args[2] = keys + 1
	args = slices.Insert(args, 3+keys, any(key.Durability.Epoch))
	return append(args, key.Durability.Grace.Milliseconds())
}

// appendRestore adds the inputs of lua/restore.lua to a complete EVAL command.
// op is "renew" or "release".
func appendRestore(args []any, op string, key *driver.Key, ttl time.Duration, owner string) []any {
	return appendGrace(append(args, ttl.Milliseconds(), schema.OwnerSuffix(owner), op), key)
}

// readGrace decodes the {"grace", ms} reply of lua/grace.lua.
func readGrace(list []any) error {
	ms, _ := list[1].(int64)
	if ms <= 0 {
		return Unexpected(list)
	}
	return &driver.GracePeriodError{Remaining: time.Duration(ms) * time.Millisecond}
}

// acquireOutcome is outcome for a script that may run behind lua/grace.lua.
func (s *Store) acquireOutcome(err error, key *driver.Key) error {
	switch {
	case err == nil || !hasGrace(key):
	case transport.HasCode(err, "NOEPOCH"):
		return unsupported("WithGracePeriod", err)
	case transport.HasCode(err, "CROSSSLOT") || errors.Is(err, redis.ErrCrossSlot):
		return unsupported("WithGracePeriod", fmt.Errorf(
			`on a cluster, the prefix and the lock key need one hash tag, such as "{app}:": %v`, err))
	}
	return s.outcome(err)
}
