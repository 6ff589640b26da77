// Command worker runs tasks one at a time, each under a lock. On shutdown, it finishes
// the current task, releases the lock and exits. It shuts down after three tasks, or on
// Ctrl-C.
//
//	go run ./examples/worker
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/examples/internal/demo"
)

func main() {
	rdb := demo.Redis()
	defer rdb.Close()
	locker := lock.New(rdb)

	stopped, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for n := 1; stopped.Err() == nil; n++ {
		// A shutdown cancels the wait for the lock, but not the work under it.
		lk, err := locker.Acquire(stopped, fmt.Sprintf("task:%d", n))
		if errors.Is(err, context.Canceled) {
			break
		}
		if err != nil {
			fmt.Println("not done:", err)
			time.Sleep(time.Second)
			continue
		}
		if n == 3 {
			fmt.Println("shutdown requested during a task")
			stop()
		}
		if err := lk.Do(work); err != nil { // Do also releases the lock
			fmt.Println("failed:", err)
			continue
		}
		fmt.Println("task", n, "is done")
	}

	// Let background releases finish before the process exits.
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := locker.Wait(ctx); err != nil {
		fmt.Println("some locks stay held until their TTL expires:", err)
	}
	fmt.Println("shut down cleanly")
}

// work stands in for a real task. It stops if the lock is lost.
func work(ctx context.Context) error {
	select {
	case <-time.After(100 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
