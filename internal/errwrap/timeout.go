package errwrap

import (
	"fmt"
	"net"
	"os"
)

// Timeoutf returns the error for one of the library's own time limits. Like the
// timeout of a socket, it is a net.Error and matches os.ErrDeadlineExceeded. It
// does not match context.DeadlineExceeded, which stands for the caller's context.
func Timeoutf(format string, args ...any) error { return &timeoutError{fmt.Sprintf(format, args...)} }

type timeoutError struct{ text string }

var _ net.Error = (*timeoutError)(nil)

func (e *timeoutError) Error() string { return e.text }
func (*timeoutError) Unwrap() error   { return os.ErrDeadlineExceeded }
func (*timeoutError) Timeout() bool   { return true }
func (*timeoutError) Temporary() bool { return true }
