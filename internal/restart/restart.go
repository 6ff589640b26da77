// Package restart describes the check that keeps a Locker exclusive through a restart of
// Redis. lua/lib/restart.lua has the rule, and package redisstore applies it.
//
// The settings travel in a driver.Key, so that they pass through a wrapped Store and
// through Redlock. They are no part of that package's API, so Key embeds a [Carrier],
// whose methods only this package can call.
package restart

import (
	"errors"
	"log/slog"
	"time"
)

const (
	// MaxPause limits the pause under a long TTL, so that it ends well within the retry
	// window of a scheduled job.
	MaxPause = 30 * time.Second

	// MaxRenewalInterval makes a holder whose lease outlasts the pause learn of a loss before
	// the pause ends. It leaves time to repeat a renewal that meets a dead connection.
	MaxRenewalInterval = 20 * time.Second
)

// ErrRestarted accompanies the driver.GracePeriodError of a pause. Its text must also be
// true of a first start, and of a server that already has the file turned on.
var ErrRestarted = errors.New("Redis has just started and may have lost locks; " +
	"in production, a restart causes no pause if it loads an append-only file (appendonly yes, on a persistent disk); " +
	"in a test, turn the pause off with WithGracePeriod(0)")

// Check holds a Locker's settings for the check.
type Check struct {
	Pause  time.Duration // how long a server that may have lost locks grants none
	Logger *slog.Logger  // warns of a server on which the check cannot work; nil: slog.Default()
}

// Carrier holds a Check. The zero value holds none. [CheckOf] and [SetCheck] must stay small
// enough to be inlined, or their keys escape to the heap.
type Carrier struct{ check *Check }

func (c *Carrier) get() *Check      { return c.check }
func (c *Carrier) set(check *Check) { c.check = check }

// CheckOf returns the Check of a *driver.Key, or nil if the check is off.
func CheckOf(key interface{ get() *Check }) *Check { return key.get() }

// SetCheck sets the Check of a *driver.Key. nil turns the check off.
func SetCheck(key interface{ set(*Check) }, check *Check) { key.set(check) }
