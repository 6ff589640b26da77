package redistest

import "syscall"

// childAttr makes the kernel kill a child when the thread that started it ends,
// even if the test process is killed.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
