package coordinator

// A waiter that cannot subscribe polls. If the server refuses the subscription, that
// is known to last. If only the connection fails, an outage may be the cause, so the
// waiter checks again at each poll, and warns once the failure has persisted.

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/capability"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/refusal"
)

// subscriptionFailed decides when to subscribe again, and starts any fallback that err calls for.
//
// Lockers that connected before a failure do not pause for pollers. So if it persists,
// the waiter uses a queue-unaware token, as it does if the server refuses. Once those Lockers
// have seen that token hold the lock, they lengthen their fairness windows for a minute, which
// costs about 5% of a busy name's throughput. Until then, the waiter can time out. Faster
// polling would cure that, but could overload the server.
func (a *attemptSeries) subscriptionFailed(ctx context.Context, err error) {
	if _, ok := errors.AsType[capability.ConnectionError](err); ok {
		if persistent := a.recordConnectionError(err); persistent {
			a.setUnaware(true)
		}
		return // the next subscription fails without I/O, so it needs no backoff
	}
	a.sub.backOff(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		a.coordinator.noPubSub.Add(a.request.Key.Lock, err, refusal.Long)
		a.reportNoSubscription(err)
	}
}

// subscriptionWorks ends what subscriptionFailed has started.
func (a *attemptSeries) subscriptionWorks() {
	a.coordinator.noPubSub.Delete(a.request.Key.Lock)
	a.setUnaware(false)
}

// recordConnectionError records the capability.ConnectionError in err, unless commands fail too. Other
// Lockers may have to poll as well, so this one then pauses for them. It warns of a
// persistent failure.
func (a *attemptSeries) recordConnectionError(err error) (persistent bool) {
	failure, ok := errors.AsType[capability.ConnectionError](err)
	replied := errors.Is(a.errs.shared, driver.ErrHeld) || (a.errs.shared == nil && a.contention.released)
	if !ok || !replied {
		return false
	}
	lasts := failure.NoteReply(max(a.errs.roundTrip, a.contention.releaseTook))
	if lasts > 0 {
		a.coordinator.noPubSub.Add(a.request.Key.Lock, err, lasts)
	}
	if persistent = lasts == refusal.Long; persistent {
		a.coordinator.subscribeDenied.recur()
		a.reportNoSubscription(err)
	}
	return persistent
}

// setUnaware chooses whether the series' token indicates that it ignores the wait queue.
func (a *attemptSeries) setUnaware(unaware bool) {
	if a.sub.unaware != unaware {
		a.sub.unaware = unaware
		a.replaceToken()
	}
}

// grantsError returns a capability.ConnectionError if the grant subscription has lost its connection
// and cannot get another, and otherwise nil.
func (a *attemptSeries) grantsError() error {
	if s, ok := a.coordinator.store.(capability.SubscriptionMonitor); ok && a.sub.toGrants {
		return s.SubscriptionFailure(a.request.Key.Lock)
	}
	return nil
}

func (a *attemptSeries) reportNoSubscription(cause error) {
	a.coordinator.subscribeDenied.report(cause, a.request.Hold.Observer, a.request.Hold.Logger, a.request.Terms.Name,
		"lock: cannot subscribe to releases; polling a few times a second")
}

// A fallback is what waiters do where Redis refuses something that they rely on.
type fallback struct {
	logged atomic.Bool
	last   atomic.Int64 // the last call of recur, in Unix ns
}

// report passes cause, if there is one, to the observer, and logs it once. It
// does not wait for the log handler, which might acquire the lock.
func (f *fallback) report(cause error, o lease.Observer, logger *slog.Logger, name, message string) {
	if cause != nil && o != nil {
		o.FellBack(cause)
	}
	if cause != nil && !f.logged.Swap(true) {
		go observe.Warn(logger, message, "name", name, "error", cause)
	}
}

// recur is for a cause that comes and goes. It lets report log again after a quiet minute.
func (f *fallback) recur() {
	if now := time.Now().UnixNano(); time.Duration(now-f.last.Swap(now)) > time.Minute {
		f.logged.Store(false)
	}
}
