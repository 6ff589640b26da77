package lease

import (
	"errors"
	"time"

	"github.com/lock/lock/driver"
)

// A streak is a series of handoffs under one lease. Other processes may be
// waiting, so it is limited in count and duration; after that the lock is
// released in Redis.
type streak struct {
	began                time.Time
	nextFence, lastFence int64         // range of fences reserved for handoffs
	handoffs             int32         // handoffs so far
	limit                int32         // handoffs allowed
	size                 int32         // handoffs that the next reservation asks for
	yields               int32         // see Lease.Yields
	busyBefore           time.Duration // see Lease.Busy
	retryAt              time.Time     // earliest reservation after a failed one
	reserving            chan struct{} // closed when the reservation in flight ends; nil if there is none
	lingered             bool          // the lease was kept for a caller that had not arrived yet
	contended            bool          // other processes wait, or the server could not tell
	checkedAt            time.Time     // when contended was last updated
	contendedSince       time.Time     // when contended was last set
}

const (
	maxStreakTime           = time.Second           // limit on a streak's duration
	maxContendedStreakTime  = 20 * time.Millisecond // limit once other processes wait
	contentionCheckInterval = 50 * time.Millisecond // how long "uncontended" is trusted
	maxReservation          = 1024

	// Clock fences that are reserved and never used put the counter ahead of the
	// clock. A lease gets this many on trust, and more only as it or the lease
	// before it uses them. That keeps the lead within what lua/lib/counter.lua allows.
	maxUnusedClockFences = 16
)

// FirstReservation returns how many handoffs a new lease prepares for, given the
// StreakLimit of the previous one.
func (t *Terms) FirstReservation(streakLimit int) int {
	switch {
	case t.Handoffs == 0:
		return 0
	case t.Fence == driver.FenceClock:
		return max(min(int(t.Handoffs), maxUnusedClockFences), streakLimit)
	}
	return max(int(t.Handoffs), streakLimit)
}

func newStreak(t *Acquired) streak {
	size := int32(t.Terms.FirstReservation(t.StreakLimit))
	began := t.Sent.Time
	if t.FromQueue {
		began = time.Now()
	}
	return streak{
		// A lease from the wait queue usually has other waiters behind it.
		checkedAt: began, contended: t.FromQueue, contendedSince: began,
		began: began, limit: max(size, t.Terms.Handoffs), size: size, yields: int32(t.Yields),
		nextFence: t.Fence - t.Reserved + 1, lastFence: t.Fence, busyBefore: t.Busy,
	}
}

// StreakLimit returns how many handoffs the key's next lease may start with if
// no other process is waiting. It follows from those that this lease has made.
func (l *Lease) StreakLimit() int {
	l.mu.Lock()
	defer l.unlock()
	return int(min(max(l.streak.size, l.Terms.Handoffs), 2*l.streak.handoffs))
}

// StreakExpired reports whether a handoff streak has reached its time limit.
func (l *Lease) StreakExpired() bool {
	l.mu.Lock()
	defer l.unlock()
	return (l.streak.handoffs > 0 || l.streak.lingered) && time.Since(l.streak.began) >= maxStreakTime
}

// Yields returns how many consecutive times the process yielded before this
// lease without another process taking the lock.
func (l *Lease) Yields() int { return int(l.streak.yields) }

// Busy returns how long the process has held the lock, under this lease and
// those that came directly before it.
func (l *Lease) Busy() time.Duration { return l.streak.busyBefore + time.Since(l.streak.began) }

// HandOff ends g and returns a new grant of the same lease for a waiter with
// the given terms. The caller must then call g.EndContext. HandOff returns nil
// if the lease must be released instead.
//
// It runs under the mutex of the coordinator's local queue, so it neither
// cancels contexts nor checks for suspension.
func (g *Grant) HandOff(to Terms) *Grant {
	l := g.Lease
	l.mu.Lock()
	defer l.mu.Unlock()
	s, now := &l.streak, time.Now()
	// Once the streak is over, other processes get their chance.
	if !g.passableLocked(now) || to != l.Terms || s.left(now) <= 0 || l.exhaustedLocked() {
		return nil
	}
	next := g.replaceLocked()
	if l.Terms.Fence != driver.FenceOff {
		next.Fence = s.nextFence
		s.nextFence++
	}
	s.handoffs++
	return next
}

// MayLinger reports whether the holder has asked for lingering.
func (g *Grant) MayLinger() bool { return g.linger > 0 }

// ForbidLinger undoes HoldOptions.Linger. Only the holder may call it.
func (g *Grant) ForbidLinger() { g.linger = 0 }

// ContendedLinger returns the longest time for which g's lease could linger, if other
// processes wait for it. If none does, it returns zero.
func (g *Grant) ContendedLinger() time.Duration {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	if !l.streak.contended {
		return 0
	}
	return min(g.linger, maxContendedStreakTime)
}

// Linger ends g but keeps its lease, so that a later goroutine can get it by a handoff.
// It returns a placeholder grant, which has no fence and no holder, and the time after
// which to release that grant, possibly zero.
//
// If idle is nil, nothing has changed, and g's holder must release the lease as usual.
// Otherwise the caller must call g.EndContext.
func (g *Grant) Linger() (idle *Grant, d time.Duration) {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	s, now := &l.streak, time.Now()
	if !g.passableLocked(now) {
		return nil, 0
	}
	left, worthwhile := s.left(now), g.inTime || !s.contended
	if left > 0 && worthwhile && (!l.exhaustedLocked() || s.mayGrow()) {
		d = min(g.linger, left)
		s.lingered = true
	}
	return g.replaceLocked(), d
}

// AwaitedReservation returns a channel that is closed when a reservation ends, if
// the next handoff needs its result. Otherwise it returns nil.
func (l *Lease) AwaitedReservation() <-chan struct{} {
	l.mu.Lock()
	defer l.unlock()
	if l.ended == nil && l.exhaustedLocked() && l.streak.mayGrow() {
		return l.streak.reserving
	}
	return nil
}

// passableLocked reports whether g is held, with enough time left for another grant. A key
// that outlasts the TTL is not passed on, or a crash of the next holder would block others longer.
func (g *Grant) passableLocked(now time.Time) bool {
	l := g.Lease
	return g.ended == nil && !l.extended && !l.longKey && !now.Add(l.Terms.TTL/3).After(l.deadline)
}

// exhaustedLocked reports whether the streak has no handoff or no fence left.
func (l *Lease) exhaustedLocked() bool {
	s := &l.streak
	return s.handoffs >= s.limit || (l.Terms.Fence != driver.FenceOff && s.nextFence > s.lastFence)
}

// replaceLocked ends g and returns its successor.
func (g *Grant) replaceLocked() *Grant {
	l := g.Lease
	if l.atMaxHoldLocked() { // resume renewals: g's WithMaxHold no longer applies
		l.scheduleRenewalLocked(l.renewAt(l.confirmed))
	}
	g.endLocked(ErrReleased)
	l.holder = &Grant{Lease: l}
	return l.holder
}

// left returns how long the streak may go on. It is over unless that is positive.
func (s *streak) left(now time.Time) time.Duration {
	left := maxStreakTime - now.Sub(s.began)
	if s.contended {
		return min(left, maxContendedStreakTime-now.Sub(s.contendedSince))
	}
	return left
}

// mayGrow reports whether a reservation in flight is likely to allow more handoffs.
func (s *streak) mayGrow() bool { return s.reserving != nil && (!s.contended || s.handoffs < s.limit) }

// EndContext cancels the context of a grant that was handed off. Call it before
// waking the next holder.
func (g *Grant) EndContext() {
	if g.cancel != nil {
		g.cancel(ErrReleased)
	}
}

// ReservationRequest returns a renewal that also reserves fences for handoffs
// and checks for waiting processes, if one is due. The caller must pass the
// result to Reserved.
func (l *Lease) ReservationRequest() (r driver.RenewRequest, ok bool) {
	l.mu.Lock()
	defer l.unlock()
	if !l.needsReservationLocked() || l.streak.reserving != nil || time.Now().Before(l.streak.retryAt) {
		return r, false
	}
	if l.Terms.Handoffs == 0 || l.ended != nil || l.extended {
		return r, false
	}
	// A lease at its MaxHold still needs fences for handoffs. ttlLocked keeps
	// the request within that limit.
	now := time.Now()
	if l.atMaxHoldLocked() && (l.Terms.Fence == driver.FenceOff || l.ttlLocked(now) < l.Terms.TTL/3) {
		return r, false
	}
	l.streak.reserving = make(chan struct{})
	r = l.RenewRequest(l.ttlLocked(now))
	r.Unanswered = l.unanswered
	r.Grants, r.Fence, r.Floor = int(l.streak.size), l.Terms.Fence, l.streak.lastFence
	l.raiseLatestExpiryLocked(now, r.TTL)
	return r, true
}

// needsReservationLocked reports whether fences are running out, or whether an
// uncontended streak is near its limit or due for a contention check.
func (l *Lease) needsReservationLocked() bool {
	s := &l.streak
	few, fences := s.size/2, int32(s.lastFence-s.nextFence)+1
	if l.Terms.Fence != driver.FenceOff && fences <= min(few, s.limit-s.handoffs-1) {
		return true
	}
	return !s.contended &&
		(s.limit-s.handoffs <= few || time.Since(s.checkedAt) >= contentionCheckInterval)
}

// Reserved records the result of a request from ReservationRequest. An error
// other than driver.ErrLost only means fewer handoffs; the regular renewals
// decide whether the lease survives.
func (l *Lease) Reserved(sent Instant, r *driver.RenewRequest, reply driver.RenewReply, err error) {
	if err == nil || errors.Is(err, driver.ErrLost) {
		l.Renewed(sent, r.TTL, err)
	}
	l.mu.Lock()
	defer l.unlock()
	close(l.streak.reserving)
	l.streak.reserving = nil
	if err != nil {
		l.streak.retryAt = time.Now().Add(l.Terms.TTL / 6)
		return
	}
	l.streak.applyReservation(r, reply, l.Terms.Handoffs)
}

// applyReservation stores the reserved fences. It shortens the streak if other
// processes are waiting, and lengthens it otherwise.
func (s *streak) applyReservation(req *driver.RenewRequest, reply driver.RenewReply, handoffs int32) {
	s.checkedAt = time.Now()
	if first := reply.Fence - int64(req.Grants) + 1; first > s.lastFence {
		s.nextFence, s.lastFence = first, reply.Fence
	}
	s.contended = reply.Listeners != 0
	largest := int32(maxReservation)
	if s.contended {
		s.contendedSince = s.checkedAt
		s.limit = min(s.limit, s.handoffs+handoffs)
		largest = max(s.size, handoffs)
	} else {
		s.limit = max(s.limit, s.handoffs+int32(req.Grants))
	}
	if req.Fence != driver.FenceClock || s.handoffs >= s.size/2 { // see maxUnusedClockFences
		s.size = min(2*s.size, largest)
	}
}
