// Package supervise runs a command, and keeps its processes from outliving a lock.
//
// [Run] forwards signals to the command, and stops all its processes before the lock's [Lease] ends. It takes over
// this process's signals and children, so a program calls it once. It is not available on Windows.
//
// On Linux, Run executes the program again for two helper processes: a guard, which kills the command's processes
// if this one dies, and a signal filter. The package recognizes them by argv[0] during its initialization, so they
// never reach main.
package supervise

import (
	"os"
	"os/signal"
)

// Notify is like signal.Notify, but ignored signals stay ignored, which nohup
// relies on.
func Notify(c chan<- os.Signal, signals ...os.Signal) {
	for _, s := range signals {
		if !signal.Ignored(s) {
			signal.Notify(c, s)
		}
	}
}
