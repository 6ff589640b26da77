//go:build !unix

package redistest

import "syscall"

// This system cannot suspend a process, so sending either signal fails. They
// exist so that the tests that need no server compile.
const (
	SIGSTOP syscall.Signal = -1 - iota
	SIGCONT
)
