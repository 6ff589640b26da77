// Package addon stands for an add-on module, with signatures that the library does not have.
package addon

import "time"

func Backoff(attempts int, delays ...time.Duration) {}

func Between(least, most time.Duration) {}

func Cache[T any](value T, keep time.Duration) {}

func Store(value any) {}

type Pauser interface{ Pause(d time.Duration) }
