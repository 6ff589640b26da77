package lock_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// newClient stands in for a service's client. It uses an in-memory Redis.
func newClient() (rdb redis.UniversalClient, stop func()) {
	server := miniredis.NewMiniRedis()
	if err := server.Start(); err != nil {
		panic(err)
	}
	rdb = redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	return rdb, func() {
		_ = rdb.Close()
		server.Close()
	}
}

func Example() {
	rdb, stop := newClient()
	defer stop()
	locker := lock.New(rdb, lock.WithMaxWait(15*time.Second))

	ran := false
	err := locker.Do(context.Background(), "account:42", func(ctx context.Context) error {
		// One process at a time runs this. ctx ends if the lock is lost. Send SQL writes through inTx:
		// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
		ran = true
		fmt.Println("moving money")
		return nil
	})
	switch {
	case err == nil:
		fmt.Println("done")
	case ran: // it failed or lost the lock, perhaps after moving money
		fmt.Println("check the account before retrying:", err)
	default: // the lock is held, or Redis is down
		fmt.Println("nothing was done, so a retry is safe:", err)
	}
	// Output:
	// moving money
	// done
}

func ExampleDo() {
	rdb, stop := newClient()
	defer stop()
	before := lock.Default()
	lock.SetDefault(lock.New(rdb, lock.WithMaxWait(15*time.Second))) // once, in main
	defer lock.SetDefault(before)

	err := lock.Do(context.Background(), "tenant:7", func(ctx context.Context) error {
		// Send SQL writes through inTx:
		// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
		fmt.Println("billing")
		return nil
	})
	fmt.Println(err)
	// Output:
	// billing
	// <nil>
}

func ExampleLocker_Do() {
	rdb, stop := newClient()
	defer stop()

	// Wait for two seconds at most, then work for thirty at most. That deadline can
	// come during a commit, so send SQL writes through inTx:
	// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
	locker := lock.New(rdb, lock.WithMaxWait(2*time.Second))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	err := locker.Do(ctx, "report", func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		fmt.Println("holding", held.Name())
		return locker.Do(ctx, "report", func(context.Context) error { return nil })
	})
	fmt.Println(errors.Is(err, lock.ErrReentrant))
	// Output:
	// holding report
	// true
}

func ExampleLocker_Acquire() {
	rdb, stop := newClient()
	defer stop()
	locker := lock.New(rdb)

	// The timeout bounds the waiting. It does not end the lock.
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	held, err := locker.Acquire(ctx, "upload")
	if err != nil {
		fmt.Println("not acquired:", err)
		return
	}
	defer held.Release(ctx) // it works even if ctx has ended

	upload := func(ctx context.Context) error {
		fmt.Println("uploading")
		return ctx.Err()
	}
	err = upload(held.Context()) // this context ends if the lock is lost
	if errors.Is(held.Release(ctx), lock.ErrLost) {
		fmt.Println("another process may have overlapped")
	}
	if err != nil {
		fmt.Println("failed:", err)
	}
	// Output: uploading
}

// A job is scheduled on every machine and should run on one. TryDo alone
// prevents only overlapping runs. For one run per period, add a WithMinHold
// of most of the period. WithRetryWindow keeps a short outage from skipping the run.
//
// Send the job's SQL writes through inTx:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
func ExampleLocker_TryDo() {
	rdb, stop := newClient()
	defer stop()

	run := func(machine string) {
		locker := lock.New(rdb, lock.WithMinHold(20*time.Hour), lock.WithRetryWindow(time.Minute))
		ran := false
		err := locker.TryDo(context.Background(), "nightly", func(ctx context.Context) error {
			ran = true
			fmt.Println("running on", machine)
			return nil
		})
		switch {
		case !ran && errors.Is(err, lock.ErrHeld):
			fmt.Println("nothing to do on", machine)
		case err != nil:
			fmt.Println("alarm:", err) // Redis stayed down, or the job failed
		}
	}
	run("a")
	run("b")
	// Output:
	// running on a
	// nothing to do on b
}

// Several machines start the same job, and one of them runs it. Once neither schedules
// nor retries, so for a daily job, copy the loop in the manual:
// https://github.com/lock/lock/blob/main/docs/jobs.md#if-every-run-must-succeed
//
// A shutdown can come during the job's commit, so send its SQL writes through inTx:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
func ExampleLocker_Once() {
	rdb, stop := newClient()
	defer stop()

	for _, machine := range []string{"a", "b"} {
		locker := lock.New(rdb, lock.WithTTL(2*time.Minute)) // the job survives an outage of 40 s
		err := locker.Once(context.Background(), "invoices:2027-03-01", 48*time.Hour, func(ctx context.Context) error {
			fmt.Println("sending the invoices on", machine)
			return ctx.Err() // nil would mark even an interrupted run as done
		})
		switch {
		case errors.Is(err, lock.ErrNotMarked):
			fmt.Println("succeeded, but may run again; call Wait before exiting:", err)
		case errors.Is(err, lock.ErrDone):
			fmt.Println("nothing to do on", machine)
		case err != nil:
			fmt.Println("failed; call Once again later:", err)
		}
	}
	// Output:
	// sending the invoices on a
	// nothing to do on b
}

// Each holder gets a higher fence from a counter, and sends it to the database with its
// only write. If the statement matches no row, stop and acquire the lock again. The counter
// restarts at 1 if Redis loses its data, and the row then refuses holders until you call
// RaiseFence, so prefer WithClockFencing. For more than one statement, follow the manual:
// https://github.com/lock/lock/blob/main/docs/fencing.md#a-row-in-sql
func ExampleWithFencing() {
	rdb, stop := newClient()
	defer stop()
	locker := lock.New(rdb, lock.WithFencing())

	for range 2 {
		err := locker.Do(context.Background(), "account:42", func(ctx context.Context) error {
			held, _ := lock.FromContext(ctx)
			fmt.Printf("UPDATE account SET balance = 10, fence = %d WHERE id = 42 AND fence < %[1]d\n", held.Fence())
			return nil
		})
		if err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// UPDATE account SET balance = 10, fence = 1 WHERE id = 42 AND fence < 1
	// UPDATE account SET balance = 10, fence = 2 WHERE id = 42 AND fence < 2
}

// A fence protects a balance from a holder that resumes after its lease ended.
// If the primary can fail over, Get and Set also need the manual's strict Locker,
// because two primaries can issue the same fence.
func Example_fencing() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	locker := lock.New(rdb, lock.WithClockFencing())

	old, err := locker.Acquire(ctx, "account")
	if err != nil {
		fmt.Println(err)
		return
	}
	rdb.Del(ctx, "lock:account") // old's lease has ended, but old does not know

	err = locker.Do(ctx, "account", func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		balance, err := held.Fence().Get(ctx, rdb, "balance").Int()
		if err != nil && err != redis.Nil { // a missing key counts as 0
			return err
		}

		// If old could write now, the write below would erase its update.
		fmt.Println(old.Fence().Set(ctx, rdb, "balance", 5))

		return held.Fence().Set(ctx, rdb, "balance", balance+10)
	})
	fmt.Println(err, rdb.Get(ctx, "balance").Val())
	_ = old.Release(ctx) // returns ErrLost
	// Output:
	// lock: write "balance": stale fence; a later holder has used the data, or the counter is behind
	// <nil> 10
}

// An operator inspects and breaks the lock of a job that hangs. The job's
// context is cancelled with the reason.
func ExampleLocker_Break() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	job := lock.New(rdb, lock.WithOwner("worker-7"), lock.WithTTL(time.Second))
	operator := lock.New(rdb, lock.WithOwner("eve"))

	_ = job.Do(ctx, "nightly-billing", func(ctx context.Context) error {
		info, err := operator.Inspect(ctx, "nightly-billing")
		if err != nil {
			return err
		}
		fmt.Println("held by", info.Owner)
		if err := operator.Break(ctx, "nightly-billing", "hangs since noon"); err != nil {
			return err
		}
		<-ctx.Done() // within a third of the TTL
		fmt.Println(context.Cause(ctx))
		return ctx.Err()
	})
	// Output:
	// held by worker-7
	// lock: hold "nightly-billing": lock broken: by eve: hangs since noon
}

func ExampleLock_Context() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	locker := lock.New(rdb, lock.WithTTL(time.Second))

	held, err := locker.Acquire(ctx, "stream")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer held.Release(ctx) // waiting on Done alone would let held be garbage-collected

	rdb.Del(ctx, "lock:stream") // as if the database were flushed

	<-held.Context().Done() // within a third of the TTL
	fmt.Println(errors.Is(context.Cause(held.Context()), lock.ErrLost))
	fmt.Println(errors.Is(held.Release(ctx), lock.ErrLost))
	// Output:
	// true
	// true
}

func ExampleLocker_DoAll() {
	rdb, stop := newClient()
	defer stop()
	locker := lock.New(rdb, lock.WithMaxWait(5*time.Second))

	// A concurrent transfer from 7 to 42 cannot deadlock with this one.
	err := locker.DoAll(context.Background(), []string{"account:42", "account:7"}, func(ctx context.Context) error {
		// Send SQL writes through inTx:
		// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
		fmt.Println("moving money from 42 to 7")
		return nil
	})
	fmt.Println(err)
	// Output:
	// moving money from 42 to 7
	// <nil>
}

func ExampleLock_Handover() {
	rdb, stop := newClient()
	defer stop()
	locker := lock.New(rdb)
	ctx := context.Background()

	// A request takes the lock, and leaves the work to another process.
	lk, err := locker.TryAcquire(ctx, "export:7")
	if err != nil {
		fmt.Println("not started:", err) // ErrHeld means that an export is under way
		return
	}
	defer lk.Release(ctx) // does nothing after a successful Handover

	// Without this, the ticket would expire after the TTL.
	if err := lk.Extend(ctx, 10*time.Minute); err != nil {
		fmt.Println(err)
		return
	}
	ticket, err := lk.Handover(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}

	// The other process receives the ticket, for example from a job queue. A ticket
	// works once, so if the queue delivers the job again, as after a deployment has
	// interrupted it, call Do, and check inside it whether the export is finished.
	resumed, err := locker.Resume(ctx, ticket)
	if err != nil {
		fmt.Println("not resumed:", err) // ErrLost means that the ticket has expired or was used
		return
	}
	err = resumed.Do(func(ctx context.Context) error {
		fmt.Println("exporting under", resumed.Name())
		return nil
	})
	fmt.Println(err)
	// Output:
	// exporting under export:7
	// <nil>
}

// A caller that is refused reports who holds the lock. Both Lockers need
// WithOwner. To route requests to the holder, use Inspect instead, which also
// works during a grace period.
func ExampleError_holder() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	one, other := lock.New(rdb, lock.WithOwner("worker-7")), lock.New(rdb, lock.WithOwner("worker-8"))

	held, err := one.Acquire(ctx, "export")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer held.Release(ctx)

	err = other.TryDo(ctx, "export", func(context.Context) error { return nil })
	if refusal, ok := errors.AsType[*lock.Error](err); ok && refusal.Holder != nil {
		fmt.Println(refusal.Name, "is held by", refusal.Holder.Owner)
	}
	// Output: export is held by worker-7
}

// List the held locks and their owners, as for an admin page.
func ExampleLocker_List() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	locker := lock.New(rdb, lock.WithOwner("worker-7")) // or lock.ProcessOwner()
	all, err := locker.AcquireAll(ctx, []string{"job:mail", "job:bills", "cache"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer all.Release(ctx)

	var lines []string
	for info, err := range locker.List(ctx, "job:*") {
		if err != nil {
			fmt.Println(err)
			return
		}
		lines = append(lines, fmt.Sprintf("%s is held by %s at %s", info.Name, info.Owner, locker.Key(info.Name)))
	}
	slices.Sort(lines) // List has no defined order
	fmt.Println(strings.Join(lines, "\n"))
	// Output:
	// job:bills is held by worker-7 at lock:job:bills
	// job:mail is held by worker-7 at lock:job:mail
}

// Another library locks "mutex/payment" with SET NX and polls. Using the same
// key makes the two exclude each other.
func ExampleWithKey() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	locker := lock.New(rdb, lock.WithKey(func(name string) string { return "mutex/" + name }), lock.WithPollers())

	rdb.SetNX(ctx, "mutex/payment", "theirs", time.Minute)
	_, err := locker.TryAcquire(ctx, "payment")
	fmt.Println(errors.Is(err, lock.ErrHeld))
	// Output: true
}

// Record wait and hold times in your own metrics. Packages lockprom and
// lockotel do this for Prometheus and OpenTelemetry.
func ExampleWithObserver() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	locker := lock.New(rdb, lock.WithObserver(func(e lock.Event) {
		if e.Kind == lock.Granted || e.Kind == lock.Released {
			fmt.Println(e.Kind, e.Name, e.Took < time.Second, e.Err)
		}
	}))
	_ = locker.Do(ctx, "report", func(context.Context) error { return nil })
	_ = locker.Wait(ctx) // until all events are delivered
	// Output:
	// granted report true <nil>
	// released report true <nil>
}

// The lock of a function that hangs is not renewed forever.
func ExampleWithMaxHold() {
	rdb, stop := newClient()
	defer stop()
	locker := lock.New(rdb, lock.WithTTL(time.Second), lock.WithMaxHold(time.Second))
	err := locker.Do(context.Background(), "report", func(ctx context.Context) error {
		<-ctx.Done() // waits for a reply that never comes
		return ctx.Err()
	})
	fmt.Println(errors.Is(err, lock.ErrLost))
	// Output: true
}

// One request reserves a seat for ten minutes. A later one, perhaps in another
// process, ends the reservation with the token.
func ExampleLocker_TryClaim() {
	rdb, stop := newClient()
	defer stop()
	ctx := context.Background()
	one, other := lock.New(rdb), lock.New(rdb)

	claim, err := one.TryClaim(ctx, "seat:12A", "", 10*time.Minute)
	if err != nil {
		fmt.Println(err)
		return
	}
	_, err = other.TryClaim(ctx, "seat:12A", "", 10*time.Minute)
	fmt.Println("taken:", errors.Is(err, lock.ErrHeld))
	fmt.Println("released:", other.ReleaseClaim(ctx, "seat:12A", claim.Token) == nil)
	// Output:
	// taken: true
	// released: true
}

// Make the lease cover a step that must not be interrupted.
func ExampleLock_Extend() {
	rdb, stop := newClient()
	defer stop()
	err := lock.New(rdb).Do(context.Background(), "firmware", func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		if err := held.Extend(ctx, time.Minute); err != nil {
			return err
		}
		fmt.Println("at least", time.Until(held.Deadline()).Round(time.Minute))
		return nil
	})
	fmt.Println(err)
	// Output:
	// at least 1m0s
	// <nil>
}

// A holder that cannot reach Redis is told to stop while its key still keeps others out.
func ExampleWithTimeToStop() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()

	// The times are short, so that the example ends soon.
	locker := lock.New(rdb, lock.WithTTL(time.Second), lock.WithTimeToStop(250*time.Millisecond))
	err = locker.Do(context.Background(), "scheduler", func(ctx context.Context) error {
		server.Close() // Redis becomes unreachable
		<-ctx.Done()
		fmt.Println("stepping down") // nobody else gets the lock for another 250 ms
		return nil
	})
	fmt.Println(errors.Is(err, lock.ErrLost))
	// Output:
	// stepping down
	// true
}
