package main

import "context"

func run(context.Context, *options) error {
	return usagef("run is not supported on Windows: it needs Unix signals to stop the command")
}

// reapOrphans does nothing, because Windows has no zombies.
func reapOrphans() (stop func()) { return func() {} }
