package lock

import "github.com/lock/lock/driver"

// Key holds the Redis keys of one name.
//
// Deprecated: Use [driver.Key].
type Key = driver.Key

// FenceMode selects how fencing tokens are generated.
//
// Deprecated: Use [driver.FenceMode].
type FenceMode = driver.FenceMode

// The fence modes.
//
// Deprecated: Use [driver.FenceOff], [driver.FenceCounter] and
// [driver.FenceClock].
const (
	FenceOff     = driver.FenceOff
	FenceCounter = driver.FenceCounter
	FenceClock   = driver.FenceClock
)

// Permanent marks err as not retryable.
//
// Deprecated: Use [driver.Permanent].
func Permanent(err error) error { return driver.Permanent(err) }

// IsPermanent reports whether err was marked as not retryable.
//
// Deprecated: Use [driver.IsPermanent].
func IsPermanent(err error) bool { return driver.IsPermanent(err) }
