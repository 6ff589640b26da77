package main

import (
	"context"
	"os"
)

func run(context.Context, *options) error {
	return usagef("run is not supported on Windows: it needs Unix signals to stop the command")
}

// raiseInterrupt exits, because a Windows process cannot die of a signal.
func raiseInterrupt() { os.Exit(exitStopped) }
