// Command worker takes tasks one after the other, each under a lock, until it is told to stop. Then it finishes what it has begun, releases the
// lock and ends. After three tasks it tells itself to stop; Ctrl-C does the same.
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
		// The end of stopped ends the waiting for the lock, and not the work under it.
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
		if err := lk.Do(work); err != nil { // it releases the lock, too
			fmt.Println("failed:", err)
			continue
		}
		fmt.Println("task", n, "is done")
	}

	// What was released in the background is sent before the process ends.
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := locker.Wait(ctx); err != nil {
		fmt.Println("some locks stay held until their TTL expires:", err)
	}
	fmt.Println("shut down cleanly")
}

// work stands for a task. It stops when the lock is lost.
func work(ctx context.Context) error {
	select {
	case <-time.After(100 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
