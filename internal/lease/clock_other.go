//go:build !linux

package lease

import "time"

// SuspendedAtLeast returns 0: this system does not report suspended time, or
// its monotonic clock includes it.
func SuspendedAtLeast() time.Duration { return 0 }

// SuspendedAtMost returns 0, see SuspendedAtLeast.
func SuspendedAtMost() time.Duration { return 0 }
