// Package exit defines the command's exit statuses, and maps errors to them.
package exit

import (
	"errors"
	"fmt"

	"github.com/lock/lock"
)

// Exit statuses, other than those passed on from a command.
const (
	Failure     = 1
	usage       = 64
	Unreachable = 69
	Lost        = 70
	Held        = 75
	gracePeriod = 76
	Stopped     = 130
)

type statusError struct {
	status  int
	message string
}

func (e *statusError) Error() string { return e.message }

// Errorf returns an error with an exit status. Its message may be empty.
func Errorf(status int, format string, args ...any) error {
	return &statusError{status, fmt.Sprintf(format, args...)}
}

// Usagef is Errorf for an invalid command line or setting.
func Usagef(format string, args ...any) error { return Errorf(usage, format, args...) }

// ErrInterrupt makes the process die of SIGINT. After Ctrl-C, bash abandons a
// script only if the current command did so; exit status 130 is not enough.
var ErrInterrupt = Errorf(Stopped, "")

// HasStatus reports whether err comes from Errorf. Such an error is final, so a retry cannot help.
func HasStatus(err error) bool {
	_, ok := errors.AsType[*statusError](err)
	return ok
}

// Status returns the exit status for any error.
func Status(err error) int {
	switch e, ok := errors.AsType[*statusError](err); {
	case ok:
		return e.status
	case errors.Is(err, lock.ErrGracePeriod):
		return gracePeriod
	case errors.Is(err, lock.ErrHeld):
		return Held
	case errors.Is(err, lock.ErrLost):
		return Lost
	default:
		return Unreachable
	}
}
