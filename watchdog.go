package lock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

// watchdog renews the leases of a Locker and its variants, and raises the alarm at their deadlines. While it waits there are two
// timers and no goroutine. When a lease is due, it is renewed together with all that are due about then, in pipelines that run side
// by side and that nothing else waits for.
//
// When answers are slow, late or lost, this is how a lease is renewed:
//
//   - An answer counts whenever it comes, as long as the lease that it confirms has not run out: the deadline is counted from
//     when the command left the process.
//   - A renewal without an answer is sent again after a ninth of the TTL, beside the one before. So there are six tries in a
//     lease, each on another connection, as each keeps the one that it has.
//   - The first two tries use the client's main pool and the third its pipeline
//     pool. The fourth probes for a working connection: see call.WayOfRenewals.
//   - Only an answer, or the deadline, ends a lease. The deadline is a timer's, which may be late where there is no CPU to be had;
//     Valid reads the clock.
type watchdog struct {
	lease.Schedule
	store  driver.Store
	panics observe.PanicLog   // of hooks, in goroutines that are the library's own
	lost   func(*lease.Lease) // is called with each lease that was lost
}

const (
	perBatch  = 500         // renewals in a pipeline
	maxAnswer = time.Minute // how long the answer to a renewal is waited for, if the lease does not end before
)

// newWatchdog returns a watchdog; lost has to be set before its first lease.
func newWatchdog(s driver.Store) *watchdog {
	w := &watchdog{store: s}
	w.Renewals = sched.NewTimerQueueWithSlack((*lease.Lease).RenewalSlack, w.renewAll)
	w.Alarms = sched.NewTimerQueue(w.alarm)
	return w
}

// alarm tells the holders of leases whose deadline has come; then the waiting room, of all that were lost. Only when all have been
// told does it log, as a log handler may take its time, or ask the Lock.
func (w *watchdog) alarm(ls []*lease.Lease) {
	suspended := lease.SuspendedAtMost()
	for _, l := range ls {
		l.Check(suspended)
	}
	var losses []lease.Loss
	for _, l := range ls {
		if loss, ok := l.TakeLoss(); ok {
			losses = append(losses, loss)
			w.lost(l)
		}
	}
	for _, loss := range losses {
		if o := loss.Observer; o != nil {
			o.Ended(context.Background(), loss.Err)
		}
		observe.Warn(loss.Logger, loss.Message, "name", loss.Name, "error", loss.Err)
	}
}

// renewAll renews leases of one TTL together, as the TTL says how long an answer may take.
func (w *watchdog) renewAll(ls []*lease.Lease) {
	slices.SortStableFunc(ls, func(a, b *lease.Lease) int { return int(a.Terms.TTL - b.Terms.TTL) })
	for len(ls) > 0 {
		n := 1
		for n < len(ls) && n < perBatch && ls[n].Terms.TTL == ls[0].Terms.TTL {
			n++
		}
		w.Busy.Add(1)
		go w.renew(ls[:n])
		ls = ls[n:]
	}
}

// renew sends one renewal for each lease. Answers are used until the leases would have run out.
func (w *watchdog) renew(ls []*lease.Lease) {
	defer w.Busy.Add(-1)
	sent, suspended := lease.Now(), lease.SuspendedAtMost()
	var held []*lease.Lease
	var rs []driver.RenewRequest
	for _, l := range ls {
		if r, ok := l.Renewal(sent.Time, suspended); ok {
			held, rs = append(held, l), append(rs, r)
		}
	}
	if len(held) == 0 {
		return
	}
	ctx, cancel := context.WithDeadline(transport.RenewalContext, sent.Time.Add(min(ls[0].Terms.TTL, maxAnswer)))
	defer cancel()
	w.store.Renew(ctx, rs, func(i int, reply driver.RenewReply, err error) {
		l := held[i]
		if by, left := l.Observer(); by != nil {
			by.Renewed(sent.Time, left, err)
		}
		l.Renewed(sent.OrAt(reply.Sent), rs[i].TTL, err)
		if err != nil {
			w.panics.Record(l.Logger(), l.Terms.Name, err)
		} else if reply.Partial != nil {
			w.panics.Record(l.Logger(), l.Terms.Name, reply.Partial)
		}
	})
}

// Extend makes the lease last for at least ttl from now: Deadline is then no earlier, and the key lasts for longer by what
// clocks may differ in. It never shortens the lease. Later renewals use the Locker's TTL again. It is for work that can't be
// renewed for a while, such as before a planned pause. A ttl is rounded up to whole milliseconds.
//
// A Redis that fails is tried again for about a second, or two if it does not answer, or until ctx ends. The error is an
// *Error: it matches ErrLost or ErrReleased if the lock is no longer held, ErrUnknown if no answer came; then the lock is
// as valid as before. An invalid ttl changes nothing.
func (lk *Lock) Extend(ctx context.Context, ttl time.Duration) error {
	err := lk.extend(ctx, ttl)
	repanic(err)
	if err != nil {
		return &Error{Op: "extend", Name: lk.Name(), Err: err}
	}
	return nil
}

func (lk *Lock) extend(ctx context.Context, ttl time.Duration) error {
	if err := lk.grant.Check(); err != nil {
		return err
	}
	if err := checkTTL(ttl); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return errwrap.Context(ctx)
	}
	l := lk.grant.Lease
	r := l.RenewRequest(lease.WithDrift(ttl))
	err := coordinator.Retry(ctx, func(unanswered int) error {
		r.Unanswered = 3 * unanswered // attempts are sequential, so the second already probes
		if err := lk.grant.Extend(r.TTL); err != nil {
			return err
		}
		step, cancel := context.WithTimeout(ctx, transport.Timeout)
		defer cancel()
		sent := lease.Now()
		var reply driver.RenewReply
		var err error
		lk.core.store.Renew(step, []driver.RenewRequest{r}, func(_ int, a driver.RenewReply, e error) { reply, err = a, e })
		if err == nil {
			return l.Confirm(sent.OrAt(reply.Sent), r.TTL)
		}
		return withoutStep(ctx, step, err)
	})
	if errors.Is(err, ErrLost) {
		l.MarkLost(err)
		return lk.grant.Check()
	}
	return err
}
