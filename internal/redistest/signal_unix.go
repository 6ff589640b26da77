//go:build unix

package redistest

import "syscall"

// The signals that suspend and continue a process.
const (
	SIGSTOP = syscall.SIGSTOP
	SIGCONT = syscall.SIGCONT
)
