package redisstore

import (
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/transport"
)

// With a grace period, every acquire is a script that first checks the epoch:
// see lua/lib/grace.lua. A renewal or release that has found its token missing
// is repeated with the inputs that restore the key: see lua/lib/restore.lua.

func hasGrace(key *driver.Key) bool { return key.Durability != nil && key.Durability.Grace > 0 }

// graceInputs returns the epoch key and the grace period in ms, or zeros if
// there is no period or the command does not check it.
func graceInputs(key *driver.Key, check bool) (epoch string, ms int64) {
	if !check || !hasGrace(key) {
		return "", 0
	}
	return key.Durability.Epoch, key.Durability.Grace.Milliseconds()
}

// readGrace decodes the {"grace", ms} reply of lua/lib/grace.lua.
func readGrace(list []any) error {
	ms, _ := list[1].(int64)
	if ms <= 0 {
		return Unexpected(list)
	}
	return &driver.GracePeriodError{Remaining: time.Duration(ms) * time.Millisecond}
}

// acquireOutcome is outcome for a script that may check the epoch.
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
