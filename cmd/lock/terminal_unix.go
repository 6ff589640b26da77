//go:build unix

package main

import (
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func isTerminal(f *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}

// raiseInterrupt kills this process with SIGINT, unless that is ignored.
func raiseInterrupt() {
	if signal.Ignored(os.Interrupt) || os.Getpid() == 1 {
		return
	}
	signal.Reset(os.Interrupt)
	_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
	time.Sleep(time.Second) // another thread may be the one to receive it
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
