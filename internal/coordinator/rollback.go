package coordinator

import (
	"cmp"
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
	p := &a.request
	req := driver.ReleaseRequest{
		Key: p.Key, TTL: cmp.Or(p.MaxDelay, p.Terms.TTL), Unanswered: a.unanswered, Token: t.value, Place: t.entry,
	}
	if t.entry != "" {
		t.inDoubt.Last = time.Now() // the token can be granted until it leaves the queue
	}
	a.startRollback(req, *t, p.Terms.TTL, p.Hold.Observer)
}

// rollBackLeaseInDoubt rolls back in-doubt acquires of l's token, which could
// recreate the key after the release.
func (c *Coordinator) rollBackLeaseInDoubt(l *lease.Lease) {
	if l.InDoubt.Sends > 0 {
		req := driver.ReleaseRequest{Key: l.Key, Token: l.Token, TTL: l.Terms.TTL}
		c.startRollback(req, token{inDoubt: l.InDoubt}, req.TTL, nil)
	}
}

// RollBackDetached deletes the key of a detached lease in the background. ttl is
// the longest TTL that the key may have been given.
func (c *Coordinator) RollBackDetached(l *lease.Lease, ttl time.Duration, observer lease.Observer) {
	now := lease.Now() // as for a queue entry, one definite reply accounts for the key
	t := token{inDoubt: lease.InDoubt{Sends: l.InDoubt.Sends, Last: now.Time}, checked: now}
	c.startRollback(driver.ReleaseRequest{Key: l.Key, Token: l.Token, TTL: l.Terms.TTL}, t, ttl, observer)
}

// startRollback repeats req in the background until each in-doubt send of t is
// accounted for, req.TTL has passed since the last, or an error is permanent. Each
// deleted key accounts for one send, and a late reply for an only send. If t is
// known to have joined the wait queue, the first definite reply accounts for that
// entry. observer, if not nil, receives the result.
//
// The key may last for ttl. If that is longer than req.TTL, as for a claim, an
// outage does not end the rollback: it goes on until it gets one definite reply.
func (c *Coordinator) startRollback(req driver.ReleaseRequest, t token, ttl time.Duration, observer lease.Observer) {
	inDoubt, queued := t.inDoubt, !t.checked.Time.IsZero()
	if time.Since(inDoubt.Last) >= ttl {
		return
	}
	began, err, answered := time.Now(), error(nil), false
	finish := func() {
		if errors.Is(err, driver.ErrLost) { // there was nothing to delete
			err = nil
		}
		if observer != nil {
			observer.CleanedUp(time.Since(began), err)
		}
	}
	step := func(ctx context.Context) sched.Progress {
		settled := t.doubt != nil && t.doubt.Executed() // nothing can follow this delete
		var reply driver.ReleaseReply
		reply, err = c.store.Release(ctx, req)
		req.Unanswered = driver.Unanswered(req.Unanswered, err)
		c.panics.Record(nil, req.Key.Lock, err)
		c.panics.Record(nil, req.Key.Lock, reply.Partial)
		answered = err == nil || errors.Is(err, driver.ErrLost)
		switch {
		case !answered:
			return failedCleanup(err)
		case queued:
			queued = false
		case err == nil:
			inDoubt.Sends--
		}
		if settled || inDoubt.Sends <= 0 {
			return sched.Complete
		}
		return sched.Incomplete
	}
	task := sched.Task{Server: c.primaryOf(req.Key.Lock), Until: inDoubt.Last.Add(req.TTL), Do: step}
	task.OnFinish = func() {
		if answered || ttl <= req.TTL || driver.IsPermanent(err) {
			finish()
			return
		}
		inDoubt.Sends = 0
		c.cleanup.Add(sched.Task{Server: task.Server, Until: inDoubt.Last.Add(ttl), OnFinish: finish, Do: step})
	}
	c.cleanup.Add(task)
}

// failedCleanup returns the progress of a background delete that failed with err.
func failedCleanup(err error) sched.Progress {
	if driver.IsPermanent(err) {
		return sched.Complete
	}
	return sched.Failed
}
