//go:build unix

package supervise

import (
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}

// PressedCtrlC reports whether the terminal has interrupted this process. It
// waits briefly: on a busy machine, the command can handle the signal and exit
// before the handler here has run.
func PressedCtrlC(interrupts <-chan os.Signal) bool {
	if !inForeground() {
		return false
	}
	select {
	case <-interrupts:
		return true
	case <-time.After(handlerDelay):
		return false
	}
}

// foregroundGroup returns the foreground process group of the controlling
// terminal, or -1 if there is none. Redirections do not affect it.
func foregroundGroup() int {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return -1
	}
	defer tty.Close()
	group, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	if err != nil {
		return -1
	}
	return group
}

func inForeground() bool { return foregroundGroup() == syscall.Getpgrp() }

// setForegroundGroup gives the controlling terminal, if any, to a group.
func setForegroundGroup(group int) {
	if tty, err := os.Open("/dev/tty"); err == nil {
		defer tty.Close()
		signal.Ignore(syscall.SIGTTOU) // or the call cannot succeed in the background
		_ = unix.IoctlSetPointerInt(int(tty.Fd()), unix.TIOCSPGRP, group)
	}
}
