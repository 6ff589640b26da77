package schema

import (
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// ErrNotCounted is an ErrNotReplicated without a count of replicas, as after a redirect or
// a failed WAIT. It is no sign that replicas are missing, so it causes no such warning.
var ErrNotCounted = errwrap.Narrower(driver.ErrNotReplicated.Error(), driver.ErrNotReplicated)
