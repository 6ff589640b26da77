package lease

import (
	"errors"
	"time"

	"github.com/lock/lock/driver"
)

// row is a row of grants under one lease, for which Redis need not be asked. It is bounded, as other processes may wait: after so
// many grants, or so long a time, the lock is really released.
type row struct {
	began       time.Time
	next, last  int64     // the fences that are reserved for later grants
	grants      int32     // how many times the lease was handed on
	limit       int32     // how many times it may be
	size        int32     // how many more grants to prepare for, the next time
	stoodBack   int32     // how often in a row others were let go first before this lease, and did not come
	prepareFrom time.Time // when to prepare again, after it has failed
	preparing   bool
	asked       time.Time // when it was asked last whether others wait
	rivals      bool      // others do, or the server did not say
	rivalsFrom  time.Time // since when that is known
}

const (
	rowTime    = time.Second           // how long a row may last
	rivalsTime = 20 * time.Millisecond // the same while others wait
	askAfter   = 50 * time.Millisecond // for how long nobody need ask whether others do
	maxRowSize = 1024
)

func newRow(t *Acquired) row {
	size := t.Terms.Handoffs
	if size > 0 {
		size = max(size, int32(t.StreakLimit))
	}
	began, waited := t.Sent.Time, t.InitialTTL > 0
	if waited {
		began = time.Now()
	}
	return row{
		asked: began, rivals: waited, rivalsFrom: began, // who has waited in line has left others behind, as a rule
		began: began, limit: size, size: size, stoodBack: int32(t.Yields),
		next: t.Fence - t.Reserved + 1, last: t.Fence,
	}
}

// StreakLimit returns how many times in a row a lease after this one may be handed on, if nobody else listens.
func (l *Lease) StreakLimit() int {
	l.mu.Lock()
	defer l.unlock()
	return int(l.row.size)
}

// StreakExpired tells whether the lease was handed on for as long as it may be.
func (l *Lease) StreakExpired() bool {
	l.mu.Lock()
	defer l.unlock()
	return l.row.grants > 0 && time.Since(l.row.began) >= rowTime
}

// Yields returns how often in a row others were let go first before this lease, and did not come.
func (l *Lease) Yields() int { return int(l.row.stoodBack) }

// HandOff ends the grant and begins another on the given terms, under the same lease. It returns nil if the lease has to be
// released instead. The caller has to end the context of the old grant: see EndContext. HandOn is called with the mutex
// of queue.Queue locked, so it looks at the clock only, and not for suspensions.
func (g *Grant) HandOff(to Terms) *Grant {
	l := g.Lease
	l.mu.Lock()
	defer l.mu.Unlock()
	r, now := &l.row, time.Now()
	switch {
	case g.ended != nil, l.extended, to != l.Terms:
		return nil
	case now.Add(l.lasts / 3).After(l.deadline): // too little is left to begin something
		return nil
	case r.grants >= r.limit, now.Sub(r.began) >= rowTime, r.rivals && now.Sub(r.rivalsFrom) >= rivalsTime: // others are to have the lock
		return nil
	case l.Terms.Fence != driver.FenceOff && r.next > r.last: // no fence is left
		return nil
	}
	next := &Grant{Lease: l}
	if l.Terms.Fence != driver.FenceOff {
		next.Fence = r.next
		r.next++
	}
	r.grants++
	if l.atMaxHoldLocked() { // the next is not bound by this one's WithMaxHold
		l.planLocked(l.renewAt(l.confirmed))
	}
	g.endLocked(ErrReleased)
	l.holder = next
	return next
}

// EndContext ends the context of a grant that was handed on. Call it before the next holder can know.
func (g *Grant) EndContext() {
	if g.cancel != nil {
		g.cancel(ErrReleased)
	}
}

// ReservationRequest returns what to send so that the lease can be handed on more often, if few grants are left that it is prepared for.
// Then Prepared has to follow, and the caller has to take one off Watch.Busy when nothing of it is under way any more.
func (l *Lease) ReservationRequest() (r driver.RenewRequest, ok bool) {
	l.mu.Lock()
	defer l.unlock()
	if !l.shortLocked() || l.row.preparing || time.Now().Before(l.row.prepareFrom) {
		return r, false
	}
	if l.Terms.Handoffs == 0 || l.ended != nil || l.extended {
		return r, false
	}
	// A lease at its MaxHold still needs fences for handoffs. ttlLocked keeps the
	// request within that limit.
	now := time.Now()
	if l.atMaxHoldLocked() && (l.Terms.Fence == driver.FenceOff || l.ttlLocked(now) < l.lasts/3) {
		return r, false
	}
	l.row.preparing = true
	l.watch.Busy.Add(1)
	r = l.renewRequest()
	r.TTL, r.Unanswered = l.ttlLocked(now), l.unanswered
	r.Grants, r.Fence, r.Floor = int(l.row.size), l.Terms.Fence, l.row.last
	l.mayLastLocked(now, r.TTL)
	return r, true
}

// shortLocked tells whether few more grants are possible: for lack of fences, or as the row may not be longer as far as is known.
func (l *Lease) shortLocked() bool {
	r := &l.row
	few, fences := r.size/2, int32(r.last-r.next)+1
	if l.Terms.Fence != driver.FenceOff && fences <= min(few, r.limit-r.grants-1) {
		return true
	}
	return !r.rivals && (r.limit-r.grants <= few || time.Since(r.asked) >= askAfter)
}

// Reserved accounts for how the request r has ended that Prepare gave, and that left at sent. A failure means fewer grants, and says
// nothing of the lease: that is what renewals are for.
func (l *Lease) Reserved(sent Instant, r *driver.RenewRequest, reply driver.RenewReply, err error) {
	if err == nil || errors.Is(err, driver.ErrLost) {
		l.Renewed(sent, r.TTL, err)
	}
	l.mu.Lock()
	defer l.unlock()
	l.row.preparing = false
	if err != nil {
		l.row.prepareFrom = time.Now().Add(l.Terms.TTL / 6)
		return
	}
	l.row.prepared(r, reply, l.Terms.Handoffs)
}

func (r *row) prepared(ask *driver.RenewRequest, reply driver.RenewReply, handoffs int32) {
	r.asked = time.Now()
	if first := reply.Fence - int64(ask.Grants) + 1; first > r.last {
		r.next, r.last = first, reply.Fence
	}
	if r.rivals = reply.Listeners != 0; r.rivals {
		r.rivalsFrom, r.limit = r.asked, min(r.limit, r.grants+handoffs)
	} else {
		r.limit = max(r.limit, r.grants+int32(ask.Grants))
		r.size = min(2*r.size, maxRowSize)
	}
}
