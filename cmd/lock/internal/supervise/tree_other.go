//go:build unix && !linux

package supervise

import "syscall"

// newProcessTree returns nil: descendants are tracked on Linux only.
func newProcessTree() processTree { return nil }

// killWithParent has an effect on Linux only.
func killWithParent(*syscall.SysProcAttr) {}
