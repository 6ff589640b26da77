package main

import (
	"os"
	"syscall"
)

func isTerminal(f *os.File) bool {
	var mode uint32
	return syscall.GetConsoleMode(syscall.Handle(f.Fd()), &mode) == nil
}

// raiseInterrupt exits, because a Windows process cannot die of a signal.
func raiseInterrupt() { os.Exit(exitStopped) }
