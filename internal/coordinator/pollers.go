package coordinator

import (
	"context"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
)

// A Locker that cannot subscribe assumes that other Lockers cannot either. They
// poll, so nothing in Redis shows that they wait. After it has kept a lock busy
// for maxBusy, it therefore leaves the lock free for one poll interval. So
// does a Locker whose releases cannot count their listeners.
//
// lock.WithPollers would also serve them, but it cuts every handoff streak
// short, which costs far more.
const maxBusy = time.Second

// probeSubscription finds out in the background whether pub/sub works. A
// Locker that never loses the lock subscribes only while it yields, and on a
// slow link that ends before the reply.
func (a *attemptSeries) probeSubscription() {
	probe := &attemptSeries{coordinator: a.coordinator, request: a.request, contention: a.contention}
	probe.request.Hold.Observer = nil // the call may have ended by then
	probe.sub.inbox = newInbox()
	a.coordinator.schedule.Busy.Go(func() {
		ctx, cancel := context.WithTimeout(observe.SubscriptionContext, sched.Timeout)
		defer cancel()
		probe.subscribe(ctx)
		probe.sub.end()
	})
}

// assumesPollers reports whether maxBusy applies to key after a release.
func (c *Coordinator) assumesPollers(key *driver.Key, reply *driver.ReleaseReply) bool {
	return !key.Polled && (reply.Listeners < 0 || c.noPubSub.Has(key.Lock))
}

// busyGap returns how long key may be free and still count as busy. Until a
// subscription is refused, only calls that follow each other directly count:
// pauses would overload a lock that just keeps up with its callers.
func (c *Coordinator) busyGap(key string) time.Duration {
	if c.noPubSub.Has(key) {
		return streakYield
	}
	return minYield
}

// pollersPause returns how long the lock should now stay free for pollers.
func (c contention) pollersPause() time.Duration {
	if c.busy < maxBusy {
		return 0
	}
	return sched.MaxDelay
}

// yieldToPollers lengthens the head's yield if a pause for pollers is due. The
// caller keeps at least half of its wait, in which to acquire the lock.
func (h *headState) yieldToPollers(waiting context.Context) {
	pause := h.contention.pollersPause()
	if pause == 0 {
		return
	}
	if end, ok := waiting.Deadline(); ok {
		pause = min(pause, time.Until(end)/2)
	}
	if end := time.Now().Add(pause); end.After(h.notBefore) {
		h.notBefore = end
	}
	h.contention.busy = 0
}
