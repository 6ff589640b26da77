package driver

import (
	"fmt"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// Durability says how a key is protected against a server that loses data.
type Durability struct {
	// Grace is how long Acquire fails with a [*GracePeriodError] after keys may
	// have been lost. During that time Renew restores a lost key. No request
	// has a longer TTL. Zero disables the grace period.
	Grace time.Duration
	Epoch string // with Grace: the key that reveals a loss; shared by all names

	// Replicas is how many replicas must acknowledge an Acquire or Renew.
	// Otherwise it fails with ErrNotReplicated.
	Replicas int
}

// Durable is a Store that honors Key.Durability. No other Store is asked to
// acquire a key that has one.
type Durable interface {
	// CheckDurability returns an error that matches errors.ErrUnsupported if
	// the Store cannot provide d. It does no I/O.
	CheckDurability(d Durability) error
}

var (
	// ErrGracePeriod means that no lock is granted for now, because the server
	// may have lost keys. It does not match ErrHeld.
	ErrGracePeriod = errwrap.Sentinel("grace period after possible data loss")

	// ErrNotReplicated means that too few replicas acknowledged a write. A
	// Renew may have raised the TTL anyway. An Acquire sets PlaceLost, and has
	// deleted the key unless the error also matches ErrUnknown.
	ErrNotReplicated = errwrap.Sentinel("not acknowledged by enough replicas")
)

// GracePeriodError is an error that matches ErrGracePeriod.
type GracePeriodError struct {
	Remaining time.Duration // of the period, when the server last replied
}

// Error includes the remaining time.
func (e *GracePeriodError) Error() string {
	return fmt.Sprintf("%v: %v left", ErrGracePeriod, e.Remaining)
}

// Unwrap returns ErrGracePeriod.
func (e *GracePeriodError) Unwrap() error { return ErrGracePeriod }
