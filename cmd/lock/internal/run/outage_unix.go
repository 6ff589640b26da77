//go:build unix

package main

// This file has the steps of lock run that retry while Redis is unavailable.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/sched"
)

// maxRetryWindow limits how long a run with -n takes to report an outage.
const maxRetryWindow = time.Minute

// retryWindow returns how long a run with -n retries during an outage. It is well
// below --min-hold, or else a late retry would repeat another machine's run.
func (o *options) retryWindow() time.Duration {
	if !o.noWait {
		return 0
	}
	return min(o.minHold/2, maxRetryWindow, cmp.Or(o.wait, maxRetryWindow))
}

// awaitLocker returns the run's Locker and its clients once Redis replies. It creates them
// before it waits, because only a Locker that is older than the server notices a restart
// that has loaded no snapshot.
func (o *options) awaitLocker(ctx context.Context, began time.Time) (*lock.Locker, []redis.UniversalClient, error) {
	endpoints, err := o.endpoints()
	if err != nil {
		return nil, nil, err
	}
	if err := o.checkKind(len(endpoints)); err != nil {
		return nil, nil, err
	}
	clients, cluster, roots := newClients(endpoints), o.cluster, o.tls.roots
	l, err := o.runLocker(clients, began)
	if err != nil {
		return nil, nil, err
	}
	latest, err := o.awaitRedis(ctx, began)
	if err != nil {
		return nil, nil, err
	}
	if o.cluster != cluster || !o.tls.roots.Equal(roots) { // the first clients would not work
		clients, latest = latest, clients
		l, err = o.runLocker(clients, began)
	}
	for _, unused := range latest {
		_ = unused.Close()
	}
	return l, clients, err
}

// awaitRedis retries connect during an outage, within --wait or, with -n, within the
// retry window. The last attempt may exceed either by a second, as in WithMaxWait. The
// window does not shorten the first attempt.
func (o *options) awaitRedis(ctx context.Context, began time.Time) ([]redis.UniversalClient, error) {
	limit := o.wait
	if o.noWait {
		limit = o.retryWindow()
	}
	connect := func(limit time.Duration) ([]redis.UniversalClient, error) {
		if limit == 0 {
			return o.connect(ctx)
		}
		ctx, cancel := context.WithDeadline(ctx, began.Add(limit+time.Second))
		defer cancel()
		return o.connect(ctx)
	}
	clients, err := connect(o.wait)
	for attempt := 0; ; attempt++ {
		expired := (o.noWait || o.wait > 0) && time.Since(began) >= limit
		if err == nil || isExit(err) || expired || ctx.Err() != nil {
			return clients, err
		}
		if attempt == 0 && !o.noWait {
			warnf("%v; retrying", err)
		}
		if !sched.Sleep(ctx, 250*time.Millisecond) {
			return nil, err
		}
		clients, err = connect(limit)
	}
}

// refreshLease gives the command nearly a whole TTL. A queued grant counts from an
// earlier check, and the check for other kinds of lock can be slow.
func (o *options) refreshLease(ctx context.Context, lk *lock.Lock, began time.Time) error {
	if time.Until(lk.Deadline()) >= o.ttl-o.ttl/10 {
		return nil
	}
	for {
		err := lk.Extend(ctx, o.ttl)
		if err == nil {
			return nil
		}
		final := errors.Is(err, lock.ErrLost) || driver.IsPermanent(err)
		if final || time.Since(began) >= o.retryWindow() || ctx.Err() != nil {
			return fmt.Errorf("command not started: %v", err)
		}
	}
}

// release releases lk. Only that applies --min-hold, so after a failure a scheduled job
// waits for the retries in the background, for as long as they can matter.
func (o *options) release(ctx context.Context, l *lock.Locker, lk *lock.Lock, began time.Time) error {
	err := lk.Release(context.Background())
	if err != nil && !errors.Is(err, lock.ErrLost) {
		ctx, cancel := context.WithTimeout(ctx, min(o.retryWindow(), o.minHold-time.Since(began)))
		defer cancel()
		_ = l.Wait(ctx)
	}
	return err
}
