package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/transport"
)

// logFailuresAfter is how long tries must fail before a warning is logged.
const logFailuresAfter = 10 * time.Second

// graceCheckInterval is how often a waiter tries during a grace period. If data
// is lost again, the next period starts only when a command notices that.
const graceCheckInterval = time.Second

// minReplicaWait is the time that a try needs to learn that replicas are still
// missing, and to delete its key. Redis checks WAIT's timeout only every 100 ms.
const minReplicaWait = 300 * time.Millisecond

// retry tries until the lock is granted, ctx ends or an error is final. On
// failure it returns the last error seen for the lock.
//
// err is the error of the caller's first try, or nil if the attempt was adopted
// or delayed. With noWait, at most one more try is made: see worthSecondTry.
func (a *attempt) retry(ctx context.Context, noWait bool, err error) (*lease.Lease, error) {
	if err == nil && time.Until(a.nextTry) > 0 { // use the delay to subscribe
		soon, cancel := context.WithDeadline(ctx, a.nextTry)
		a.subscribe(soon)
		cancel()
	}
	for again := false; ; again = true {
		if err != nil {
			if a.lastErr != nil && errors.Is(err, ctx.Err()) && !errors.Is(err, driver.ErrUnknown) {
				return nil, a.lastErr // ctx ended before this try was sent
			}
			before := a.lastErr
			a.lastErr, a.contention = err, contention{} // the contention data is stale
			if again && noWait && errors.Is(before, driver.ErrHeld) && harmless(err) {
				return nil, before // the second try only asked who the holder is
			}
			if isFinal(ctx, err) || a.params.Once && errors.Is(err, driver.ErrDone) ||
				noWait && (again || !a.worthSecondTry(err)) {
				return nil, err
			}
			a.reportFailure(shareableError(ctx, err, before))
			a.nextTry = time.Now().Add(a.prepareRetry(ctx, noWait))
		}
		if !a.sleep(ctx) && (a.lastErr != nil || !a.params.mayTry()) {
			return nil, a.giveUpError(ctx)
		}
		a.prevErr = a.lastErr
		var l *lease.Lease
		if l, err = a.try(ctx); err == nil {
			return l, nil
		}
	}
}

// reportFailure shares err with the local waiters and logs persistent failures.
func (a *attempt) reportFailure(err error) {
	a.logFailures()
	if !a.barging {
		a.queue.setState(a.params.Key.Lock, headState{lastErr: err})
	}
}

// worthSecondTry reports whether a caller that does not wait should retry after
// err. A second try can resolve an in-doubt one, unless the store has rolled
// the token back. It can also identify the holder for users of WithOwner, which
// a refused SET does not.
func (a *attempt) worthSecondTry(err error) bool {
	wantsOwner := a.params.Terms.Owner != "" && a.holder == "" && errors.Is(err, driver.ErrHeld)
	return wantsOwner || errors.Is(err, driver.ErrUnknown) && a.request.Resent
}

// logFailures warns, at most once a minute, that tries keep failing. Finding
// the lock held is not a failure, nor is a grace period.
func (a *attempt) logFailures() {
	switch {
	case errors.Is(a.lastErr, driver.ErrHeld), errors.Is(a.lastErr, driver.ErrGracePeriod):
		a.failingSince = time.Time{}
		return
	case a.failingSince.IsZero():
		a.failingSince = time.Now()
	}
	a.failureLog.Add()
	if time.Since(a.failingSince) >= logFailuresAfter {
		if n, due := a.failureLog.Due(); due {
			go observe.Warn(a.params.Logger, "lock: cannot acquire, still trying",
				"name", a.params.Name, "error", a.lastErr, "tries", n)
		}
	}
}

// prepareRetry sets up the subscription that the last reply calls for and
// returns the delay before the next try. A waiter that has just subscribed
// tries again at once, because it may have missed the release.
func (a *attempt) prepareRetry(ctx context.Context, noWait bool) time.Duration {
	switch grace := gracePeriodOf(a.lastErr); {
	case grace != nil:
		return min(grace.Remaining, graceCheckInterval)
	case errors.Is(a.lastErr, driver.ErrNotReplicated):
		delay := a.backoff.Next(0)
		if end, ok := ctx.Deadline(); ok && time.Until(end) < delay+minReplicaWait {
			delay += minReplicaWait // past the deadline, so there is no further try
		}
		return delay
	case noWait && errors.Is(a.lastErr, driver.ErrHeld):
		return 0
	case noWait || !errors.Is(a.lastErr, driver.ErrHeld):
		return a.backoff.Next(0)
	case a.request.Place != "":
		a.lastQueued.Store(time.Now().UnixNano())
		if a.holderIgnoresQueue {
			a.subscribeExtra(ctx)
			return a.backoff.Polling(a.holderChanged, a.remaining)
		}
		return a.backoff.Queued(a.ahead, a.remaining)
	case a.receivesGrants && a.request.Token == "": // the queue entry was lost: queue again
		return 0
	case a.receivesGrants, a.stopSubscription != nil && a.requeueDue():
		// Leave the wait queue, or return to it.
		if a.receivesGrants && a.holderIgnoresQueue { // a queue entry would be of no use
			a.requeueAt = time.Now().Add(transport.LongRefusal)
		}
		a.unsubscribe()
		if a.subscribe(ctx) {
			return 0
		}
		return a.backoff.Next(a.remaining)
	case a.stopSubscription != nil:
		return a.backoff.Subscribed(a.remaining)
	case a.subscribe(ctx):
		return 0
	default:
		return a.backoff.Next(a.remaining)
	}
}

// requeueDue reports whether a waiter that bypasses the queue should try it
// again.
func (a *attempt) requeueDue() bool { return !a.requeueAt.IsZero() && !time.Now().Before(a.requeueAt) }

// sleep waits for nextTry, a grant message or a wake-up. It returns false if
// ctx has ended, leaving nextTry for the goroutine that adopts the attempt.
func (a *attempt) sleep(ctx context.Context) bool {
	d := time.Until(a.nextTry)
	if d <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case g := <-a.grants:
		if g.Token != a.request.Token { // for another waiter, or for an earlier token
			return a.sleep(ctx)
		}
		a.granted = &g
	case <-a.woken:
		a.nextTry, a.contention.yields = time.Time{}, 0
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// wake interrupts the current or next sleep. It never blocks.
func (a *attempt) wake() {
	select {
	case a.woken <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// close ends a failed attempt that no goroutine will adopt.
func (a *attempt) close() {
	a.unsubscribe()
	a.rollBack()
}

// adopt continues the attempt for a new caller. It keeps the token if that
// caller would have sent the same request, and otherwise rolls it back.
func (a *attempt) adopt(p *Params, others contention) {
	if t := a.params.Terms; t.TTL != p.Terms.TTL || t.Fence != p.Terms.Fence ||
		t.Owner != p.Terms.Owner || a.request.From != p.From ||
		t.Grace != p.Terms.Grace || t.Replicas != p.Terms.Replicas {
		a.rollBack()
		fresh := a.newAttempt(p)
		a.request, a.inDoubt, a.prevErr, a.lastUnknown = fresh.request, fresh.inDoubt, nil, nil
		a.granted, a.seenQueued = nil, fresh.seenQueued
	}
	a.params, a.contention = *p, others
}

// leave prepares the attempt for adoption by removing the errors that concern
// only the departing caller. It returns the last error that remains.
func (a *attempt) leave(ctx context.Context) (lastErr error) {
	before := shareableError(ctx, a.prevErr, nil)
	a.lastErr, a.prevErr = shareableError(ctx, a.lastErr, before), before
	a.lastUnknown = shareableError(ctx, a.lastUnknown, nil)
	return a.lastErr
}
