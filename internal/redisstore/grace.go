package redisstore

import (
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// With a grace period, every acquire is a script that first checks the epoch:
// see lua/lib/grace.lua. A renewal or release that has found its token missing
// is repeated with the inputs that restore the key: see lua/lib/restore.lua.
//
// A snapshot or a lagging replica can bring back an earlier holder's key. The
// current holder then loses its lock if that key outlasts its own TTL, or if it
// releases before its next renewal. With a majority, such a release fails only
// for Once, WithMinHold and claims.
//
// Two losses are not reported. If a period begins just after an eviction, the holder
// restores its key. And with a majority, a release during a period can succeed
// although the key has another holder's token.

func hasGrace(key *driver.Key) bool { return key.Durability != nil && key.Durability.Grace > 0 }

// restores reports whether a lost holder of key is written again. Exclusion does
// not need that, so a holder of any other kind gets ErrLost instead.
func (s *Store) restores(key *driver.Key) bool { return s.kind == schema.Plain && hasGrace(key) }

// gracePeriod holds the keys and arguments with which a script checks the period.
type gracePeriod struct {
	epochKey    string
	ms          int64
	majorityKey string // empty without a majority
	servers     int
}

// graceInputs returns the period of key, or zeros if there is none or the
// command does not check it.
func graceInputs(key *driver.Key, check bool) gracePeriod {
	if !check || !hasGrace(key) {
		return gracePeriod{}
	}
	d := key.Durability
	g := gracePeriod{epochKey: d.Epoch, ms: d.Grace.Milliseconds(), servers: d.Servers}
	if d.Servers > 0 {
		g.majorityKey = schema.MajorityKey(d.Epoch, d.Servers)
	}
	return g
}

// appendServers appends a script's last argument, which only a majority has.
func (g gracePeriod) appendServers(args []any) []any {
	if g.servers == 0 {
		return args
	}
	return append(args, g.servers)
}

// errNoMajority is the "no majority" reply of lua/lib/grace.lua.
var errNoMajority = fmt.Errorf(
	"%w for WithMajority: no majority of the configured number of servers follows the primary", driver.ErrNotReplicated)

// refusedByGrace reports whether err is a refusal by lua/lib/grace.lua or a pause
// after a restart. Both leave the lock and its queue unchanged.
func refusedByGrace(err error) bool {
	return errors.Is(err, driver.ErrGracePeriod) || errors.Is(err, errNoMajority)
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
		if isMiniredis(err.Error(), "replication") {
			err = fmt.Errorf("%w (on miniredis, add WithGracePeriod(0) and WithMajority(0))", err)
		}
		return unsupported("WithGracePeriod", err)
	case transport.HasCode(err, "CROSSSLOT") || errors.Is(err, redis.ErrCrossSlot):
		return unsupported("WithGracePeriod", fmt.Errorf(
			`on a cluster, the prefix and the lock key need one hash tag, such as "{app}:": %v`, err))
	}
	return s.outcome(err)
}
