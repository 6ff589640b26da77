package run

import (
	"context"
	"os"

	"github.com/lock/lock/cmd/lock/internal/exit"
)

func (*runner) run(context.Context, []string) error {
	return exit.Usagef("run is not supported on Windows: it needs Unix signals to stop the command")
}

// RaiseInterrupt exits, because a Windows process cannot die of a signal.
func RaiseInterrupt() { os.Exit(exit.Stopped) }
