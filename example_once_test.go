package lock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/lock/lock"
)

// runDaily returns nil if the day's job has succeeded, in this process or in another.
// The process may then exit.
func runDaily(ctx context.Context, locker *lock.Locker, day string, job func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour) // for the wait and the job together
	defer cancel()

	// The job survives an outage of a third of the TTL, and a takeover after a
	// crash takes a whole TTL. A shorter grace period would limit the TTL.
	daily := locker.With(lock.WithTTL(2*time.Minute), lock.WithMaxWait(0))
	err := daily.Once(ctx, "invoices:"+day, 48*time.Hour, job)
	switch {
	case errors.Is(err, lock.ErrNotMarked):
		// The job has succeeded, and its mark is being stored in the background.
		// If the process exited now, another would repeat the job.
		log.Print(err)
		_ = locker.Wait(ctx)
		return nil
	case errors.Is(err, lock.ErrDone):
		return nil
	}
	return err // Once does not retry
}

// Several machines start a daily job, and one of them runs it. The job must be
// idempotent all the same, because a crash or a longer outage can repeat it.
//
// A service must also call runDaily at start-up, for the last day that was due, or
// a deployment that replaces all its processes leaves the job unfinished. Its first
// deployment then runs that day's job at once. Recover from a panic in the job, or
// every restart crashes again. Skip the call at start-up if the next run is due
// within two hours, or the two can overlap, because each day has its own lock.
func ExampleLocker_Once() {
	rdb, stop := newClient()
	defer stop()

	for range 2 { // as on two machines
		err := runDaily(context.Background(), lock.New(rdb), "2027-03-01", func(context.Context) error {
			fmt.Println("sending the invoices")
			return nil
		})
		fmt.Println(err)
	}
	// Output:
	// sending the invoices
	// <nil>
	// <nil>
}
