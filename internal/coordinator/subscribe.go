package coordinator

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/transport"
)

const (
	// After failing to subscribe, a waiter polls for a period that quadruples
	// with each failure, within these bounds.
	minSubscribeBackoff = 50 * time.Millisecond
	maxSubscribeBackoff = 5 * time.Second
)

// subscribe subscribes to grants or, if the wait queue is unavailable, to
// releases. It reports whether the attempt is now subscribed.
func (a *attempt) subscribe(ctx context.Context) bool {
	switch {
	case a.stopSubscription != nil:
		return true
	case time.Now().Before(a.subscribeAt):
		return false
	}
	if a.requeueDue() {
		a.requeueAt = time.Time{}
		if a.inDoubt.Sends == 0 { // the token's version may say that it ignores the queue
			a.request.Token, a.request.Resent = "", false
		}
	}
	var queueErr error
	if a.queuer != nil && a.requeueAt.IsZero() {
		if queueErr = a.subscribeGrants(ctx, false); queueErr == nil {
			return true
		}
		if !errors.Is(queueErr, errors.ErrUnsupported) { // the failure may be temporary
			a.backOffSubscribe(ctx)
			return false
		}
		ttl := transport.RefusalRemaining(queueErr)
		a.noQueue.Add(a.params.Key.Lock, queueErr, ttl)
		a.requeueAt = time.Now().Add(ttl)
	}
	stop, err := a.store.Listen(ctx, a.params.Key, func(from string) {
		if from != a.id { // the local queue handles this Coordinator's releases
			a.wake()
		}
	})
	if err == nil {
		a.stopSubscription = stop
		if queueErr != nil {
			a.reportFallback(&a.loggedNoQueue, queueErr,
				"lock: cannot use the wait queue; processes acquire in arbitrary order")
		}
		return true
	}
	a.backOffSubscribe(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		a.reportFallback(&a.loggedPolling, err,
			"lock: cannot subscribe to releases; polling a few times a second")
	}
	return false
}

// subscribeGrants subscribes to the wait queue's grant messages. With ready, it
// succeeds only if that needs no command. A message without a token asks the
// waiter to try after g.Lasts.
func (a *attempt) subscribeGrants(ctx context.Context, ready bool) error {
	stop, err := a.queuer.Attend(ctx, a.params.Key, ready, func(g driver.Grant) {
		if g.Token != "" {
			select {
			case a.grants <- g:
				return
			default: // the buffer is full; a try will discover the grant
			}
		} else if g.Lasts > 0 {
			time.AfterFunc(g.Lasts, a.wake)
			return
		}
		a.wake()
	})
	if err == nil {
		a.stopSubscription, a.receivesGrants = stop, true
	}
	return err
}

// subscribeExtra subscribes to releases in addition to grants. This is for a
// holder that ignores the wait queue: an older version or another library.
func (a *attempt) subscribeExtra(ctx context.Context) {
	if a.stopExtra != nil || time.Now().Before(a.subscribeAt) {
		return
	}
	stop, err := a.store.Listen(ctx, a.params.Key, func(string) { a.wake() })
	if err != nil {
		a.backOffSubscribe(ctx)
		return
	}
	a.stopExtra = stop
}

// unsubscribe ends the attempt's subscriptions.
func (a *attempt) unsubscribe() {
	if a.stopExtra != nil {
		a.stopExtra()
		a.stopExtra = nil
	}
	if a.stopSubscription != nil {
		a.stopSubscription()
		a.stopSubscription, a.receivesGrants = nil, false
	}
}

// backOffSubscribe delays the next subscription attempt. Cancellation does not
// count as failure.
func (a *attempt) backOffSubscribe(ctx context.Context) {
	if ctx.Err() == nil {
		a.subscribeBackoff = min(max(4*a.subscribeBackoff, minSubscribeBackoff), maxSubscribeBackoff)
		a.subscribeAt = time.Now().Add(a.subscribeBackoff)
	}
}

// reportFallback notifies the observer that Redis refused something that
// waiting relies on, and logs that once per Coordinator.
func (a *attempt) reportFallback(logged *atomic.Bool, cause error, message string) {
	if a.params.Observer != nil {
		a.params.Observer.FellBack(cause)
	}
	if !logged.Swap(true) {
		go observe.Warn(a.params.Logger, message, "name", a.params.Name, "error", cause)
	}
}
