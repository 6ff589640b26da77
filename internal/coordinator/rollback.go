package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/sched"
)

// rollBack removes t's wait queue entry, and any key that it may hold, in the
// background.
func (a *attempt) rollBack(t *token) {
	if t.entry == "" && t.inDoubt.Sends == 0 {
		return
	}
	req := driver.ReleaseRequest{
		Key: a.params.Key, TTL: a.params.Terms.TTL, Unanswered: a.unanswered, Token: t.value, Place: t.entry,
	}
	if t.entry != "" {
		t.inDoubt.Last = time.Now() // the token can be granted until it leaves the queue
	}
	a.startRollback(req, t.inDoubt, !t.checked.Time.IsZero(), a.params.Observer)
}

// rollBackLeaseInDoubt rolls back in-doubt acquires of l's token, which could
// recreate the key after the release.
func (c *Coordinator) rollBackLeaseInDoubt(l *lease.Lease) {
	if l.InDoubt.Sends > 0 {
		req := driver.ReleaseRequest{Key: l.Key, Token: l.Token, TTL: l.Terms.TTL}
		c.startRollback(req, l.InDoubt, false, nil)
	}
}

// startRollback repeats req in the background until it has deleted the key once
// per in-doubt send, a TTL has passed since the last send, or an error is
// permanent. queued means that the token is known to have joined the wait
// queue; the first definite reply then accounts for that entry. observer, if not
// nil, receives the result.
func (c *Coordinator) startRollback(
	req driver.ReleaseRequest, inDoubt lease.InDoubt, queued bool, observer lease.Observer,
) {
	if time.Since(inDoubt.Last) >= req.TTL {
		return
	}
	began, err := time.Now(), error(nil)
	finish := func() {
		if errors.Is(err, driver.ErrLost) { // there was nothing to delete
			err = nil
		}
		if observer != nil {
			observer.CleanedUp(time.Since(began), err)
		}
	}
	step := func(ctx context.Context) bool {
		var reply driver.ReleaseReply
		reply, err = c.store.Release(ctx, req)
		req.Unanswered = driver.Unanswered(req.Unanswered, err)
		c.panics.Record(nil, req.Key.Lock, err)
		c.panics.Record(nil, req.Key.Lock, reply.Partial)
		switch {
		case queued && (err == nil || errors.Is(err, driver.ErrLost)):
			queued = false
		case err == nil:
			inDoubt.Sends--
		}
		return !queued && inDoubt.Sends <= 0 || driver.IsPermanent(err)
	}
	c.cleanup.Add(sched.Task{Until: inDoubt.Last.Add(req.TTL), OnFinish: finish, Do: step})
}
