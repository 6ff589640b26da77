// Package ttl sets TTLs that are too short, too long and right.
package ttl

import (
	"time"

	"github.com/lock/lock"
)

const short = 999 * time.Millisecond

func options(configured time.Duration) []lock.Option {
	return []lock.Option{
		// want +1 `a busy process can lose locks with a TTL of 999ms: use at least one second`
		lock.WithTTL(short),
		// want +1 `a crash blocks other callers for up to 10m1s: use a shorter TTL`
		lock.WithTTL(10*time.Minute + time.Second),
		lock.WithTTL(time.Second),
		lock.WithTTL(10 * time.Minute),
		lock.WithTTL(configured),
		lock.WithMaxHold(time.Hour),
	}
}
