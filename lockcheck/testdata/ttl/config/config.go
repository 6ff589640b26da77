// Package config declares constants for another package, and a function that is not the library's.
package config

import "time"

const (
	Untyped               = 3000
	Bare    time.Duration = 3000
	Short                 = 3 * tick // the same value as Bare
	Nanos                 = int64(time.Second)

	tick = time.Microsecond
)

func WithTTL(d time.Duration) {}
