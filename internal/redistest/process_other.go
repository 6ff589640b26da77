//go:build !linux

package redistest

import "syscall"

// childAttr returns nil: only Linux can kill a child along with its parent.
func childAttr() *syscall.SysProcAttr { return nil }
