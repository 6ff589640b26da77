// Command job shows a daily job that three machines start independently and that must
// succeed only once. The first attempt fails, so the second machine runs the job, and the
// third finds it done.
//
//	go run ./examples/job
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/examples/internal/demo"
)

func main() {
	rdb := demo.Redis()
	defer rdb.Close()
	day := time.Now().Format(time.DateOnly)
	tries := 0
	for machine := range 3 {
		locker := lock.New(rdb) // each machine has its own
		err := locker.Once(context.Background(), "invoices:"+day, 48*time.Hour, func(context.Context) error {
			if tries++; tries == 1 {
				return errors.New("the printer is on fire")
			}
			return nil
		})
		switch {
		case errors.Is(err, lock.ErrDone):
			fmt.Println("machine", machine, "skipped the job:", err)
		case err != nil:
			fmt.Println("machine", machine, "failed:", err)
		default:
			fmt.Println("machine", machine, "ran the job")
		}
	}
}
