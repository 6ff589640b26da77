package ttl

import (
	. "time"

	. "github.com/lock/lock"
)

func dotImports() {
	WithMinHold(3000) // want `has no unit`
	WithMinHold(3 * Microsecond)
}
