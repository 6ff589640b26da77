package lock

import "weak"

// Reachable returns a function that reports whether l's watchdog has not yet
// been garbage-collected.
func Reachable(l *Locker) func() bool {
	shared := weak.Make(l.core.watchdog)
	return func() bool { return shared.Value() != nil }
}
