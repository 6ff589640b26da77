package supervise

import (
	"os"
	"syscall"
)

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool {
	var mode uint32
	return syscall.GetConsoleMode(syscall.Handle(f.Fd()), &mode) == nil
}
