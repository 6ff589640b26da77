//go:build unix

package run

// This file has the steps of lock run that retry while Redis is unavailable.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/sched"
)

// maxRetryWindow limits how long a run with -n takes to report an outage.
const maxRetryWindow = time.Minute

// retryWindow returns how long a run with -n retries during an outage. It is well
// below --min-hold, or else a late retry would repeat another machine's run.
func (r *runner) retryWindow() time.Duration {
	if !r.noWait {
		return 0
	}
	return min(r.minHold/2, maxRetryWindow, cmp.Or(r.wait, maxRetryWindow))
}

// awaitLocker returns the run's Locker and its clients once Redis replies. It creates them
// before it waits, because only a Locker that is older than the server notices a restart
// that has loaded no snapshot.
func (r *runner) awaitLocker(ctx context.Context, began time.Time) (*lock.Locker, []redis.UniversalClient, error) {
	endpoints, err := r.conn.Endpoints()
	if err := cmp.Or(err, r.conn.CheckKind()); err != nil {
		return nil, nil, err
	}
	clients, cluster, roots := connect.NewClients(endpoints), r.conn.Cluster, r.conn.TLS.Roots()
	l, err := r.runLocker(clients, began)
	if err != nil {
		return nil, nil, err
	}
	latest, err := r.awaitRedis(ctx, began)
	if err != nil {
		return nil, nil, err
	}
	if r.conn.Cluster != cluster || !r.conn.TLS.Roots().Equal(roots) { // the first clients would not work
		clients, latest = latest, clients
		l, err = r.runLocker(clients, began)
	}
	for _, unused := range latest {
		_ = unused.Close()
	}
	return l, clients, err
}

// awaitRedis retries Connect during an outage, within --wait or, with -n, within the
// retry window. The last attempt may exceed either by a second, as in WithMaxWait. The
// window does not shorten the first attempt.
func (r *runner) awaitRedis(ctx context.Context, began time.Time) ([]redis.UniversalClient, error) {
	limit := r.wait
	if r.noWait {
		limit = r.retryWindow()
	}
	try := func(limit time.Duration) ([]redis.UniversalClient, error) {
		if limit == 0 {
			return r.conn.Connect(ctx)
		}
		ctx, cancel := context.WithDeadline(ctx, began.Add(limit+time.Second))
		defer cancel()
		return r.conn.Connect(ctx)
	}
	clients, err := try(r.wait)
	for attempt := 0; ; attempt++ {
		expired := (r.noWait || r.wait > 0) && time.Since(began) >= limit
		if err == nil || exit.HasStatus(err) || expired || ctx.Err() != nil {
			return clients, err
		}
		if attempt == 0 && !r.noWait {
			output.Warnf("%v; retrying", err)
		}
		if !sched.Sleep(ctx, 250*time.Millisecond) {
			return nil, err
		}
		clients, err = try(limit)
	}
}

// refreshLease gives the command nearly a whole TTL. A queued grant counts from an
// earlier check, and the check for other kinds of lock can be slow.
func (r *runner) refreshLease(ctx context.Context, lk *lock.Lock, began time.Time) error {
	if time.Until(lk.Deadline()) >= r.conn.TTL-r.conn.TTL/10 {
		return nil
	}
	for {
		err := lk.Extend(ctx, r.conn.TTL)
		if err == nil {
			return nil
		}
		final := errors.Is(err, lock.ErrLost) || driver.IsPermanent(err)
		if final || time.Since(began) >= r.retryWindow() || ctx.Err() != nil {
			return fmt.Errorf("command not started: %v", err)
		}
	}
}

// release releases lk. Only that applies --min-hold, so after a failure a scheduled job
// waits for the retries in the background, for as long as they can matter.
func (r *runner) release(ctx context.Context, l *lock.Locker, lk *lock.Lock, began time.Time) error {
	err := lk.Release(context.Background())
	if err != nil && !errors.Is(err, lock.ErrLost) {
		ctx, cancel := context.WithTimeout(ctx, min(r.retryWindow(), r.minHold-time.Since(began)))
		defer cancel()
		_ = l.Wait(ctx)
	}
	return err
}
