// Package access gives lockcron and the lock command what package lock does not export.
// That package sets the variables when it is initialized. It imports this one, so its
// types cannot be named here.
//
// A released lockcron can be built with any later version of the library, so keep
// whatever it uses.
package access

import "time"

var (
	// WithoutFencing is a lock.Option that turns fencing off.
	WithoutFencing any

	// CoreOf returns a value that is equal for a *lock.Locker and its variants, and no others.
	CoreOf func(locker any) any

	// HasMinHold reports whether a *lock.Locker has a minimum hold.
	HasMinHold func(locker any) bool

	// SetMinHold replaces the minimum hold of a *lock.Lock with one of d from now.
	SetMinHold func(lock any, d time.Duration)
)
