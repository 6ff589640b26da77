package lock

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/lease"
)

// initialPatience is how long a stall may last before a call releases its locks.
const initialPatience = 100 * time.Millisecond

// multiAcquisition is the state of one call of AcquireAll or DoAll.
//
// The call tries the locks that it lacks, waits for the first that is not free,
// and repeats that until it holds them all. While it waits, it holds no later
// lock, so calls cannot deadlock. It holds the earlier locks only until the wait
// stalls, so a stuck name does not block other names. If it then has to wait for
// one of those again, its patience at least doubles, so it cannot starve.
//
// A queue that keeps moving is no stall. If its calls released their locks, each
// would hold the busy name for one more round trip, and the queue could keep growing.
type multiAcquisition struct {
	locker *Locker
	reqs   []coordinator.Request // sorted by key
	grants []*lease.Grant        // nil for each lock that the call lacks

	released int           // the locks before this index were released at the last stall or loss
	patience time.Duration // how long a stall may last
	stalled  time.Duration // the last wait that stalled, or the patience then, if that is longer

	start time.Time
	waits int // not counting those for released locks
}

// run acquires all locks. After an error or a panic, it holds none.
func (m *multiAcquisition) run(ctx context.Context) (err error) {
	n, completed := len(m.reqs), false
	defer func() {
		if !completed {
			m.rollBackFrom(ctx, 0, true)
		}
	}()
	for next, batchSize := 0, coordinator.MaxConcurrent; next < n; {
		end := min(next+batchSize, n)
		if next < m.released {
			end = min(end, m.released) // the call may hold the lock after these
			m.tryAgain(ctx, next, end)
		} else if end-next > 1 { // a wait begins with a try anyway
			m.try(ctx, next, end)
		}
		for next < n && m.grants[next] != nil {
			next++
		}
		batchSize = min(2*batchSize, coordinator.MaxConcurrent)
		restart := false
		if next < end {
			if restart, err = m.wait(ctx, next); err != nil {
				return err
			}
			next, batchSize = next+1, 2 // the next locks may be busy too, so waste few tries
		}
		if next == n && !restart && !lease.AllHeld(m.grants) {
			if m.locker.opts.maxWait > 0 && m.timeLeft(m.waits) <= 0 {
				return m.lossError()
			}
			m.rollBackFrom(ctx, 0, false)
			m.released, restart = n, true
		}
		if restart {
			next, batchSize = 0, coordinator.MaxConcurrent
		}
	}
	completed = true
	return nil
}

// maxWait returns the limit on a wait for lock i, or zero if there is none. A
// released lock gets only the time that the other waits have left over.
func (m *multiAcquisition) maxWait(i int) time.Duration {
	limit, waits := m.locker.opts.maxWait, m.waits
	if limit == 0 || m.released == 0 {
		return limit
	}
	if i >= m.released {
		waits++
	}
	return min(limit, max(m.timeLeft(waits), time.Nanosecond))
}

// timeLeft returns what remains of WithMaxWait for a number of waits. The call
// gets that limit at least once, and at most once for each lock.
func (m *multiAcquisition) timeLeft(waits int) time.Duration {
	times := time.Duration(min(max(waits, 1), len(m.reqs)))
	return times*min(m.locker.opts.maxWait, math.MaxInt64/times) - time.Since(m.start)
}

// lossError reports a lock that was lost when no time was left to start again.
func (m *multiAcquisition) lossError() error {
	lost := m.grants[slices.IndexFunc(m.grants, func(g *lease.Grant) bool { return g.Ended() != nil })]
	err := fmt.Errorf("%w: WithMaxWait limit reached; %v", ErrHeld, lost.Ended())
	return &Error{Op: "acquire", Name: lost.Lease.Terms.Name, Err: err}
}

// try acquires the free locks in [first, end).
func (m *multiAcquisition) try(ctx context.Context, first, end int) {
	reqs, errs := m.reqs[first:end], make([]error, end-first)
	for i := range reqs {
		reqs[i].MaxWait, reqs[i].Hold.Observer = m.maxWait(first+i), nil
		if events := m.locker.newEmitter(reqs[i].Terms.Name); events != nil {
			reqs[i].Hold.Observer = events
		}
	}
	m.locker.core.coordinator.AcquireFree(ctx, reqs, func(i int, g *lease.Grant, err error) {
		if events, ok := reqs[i].Hold.Observer.(*emitter); ok {
			events.acquireDone(ctx, g, err)
		}
		m.grants[first+i], errs[i] = g, err
	})
	for _, err := range errs {
		repanic(err)
	}
}

// tryAgain is try for released locks. Readers and holders of permits come back
// together, and AcquireFree would admit only one of them, so they use separate tries.
func (m *multiAcquisition) tryAgain(ctx context.Context, first, end int) {
	if !m.reqs[first].Terms.Shared() {
		m.try(ctx, first, end)
		return
	}
	coordinator.Concurrently(end-first, func(k int) {
		req := m.reqs[first+k]
		req.Try, req.MaxWait = true, m.maxWait(first+k)
		m.grants[first+k], _ = m.locker.requestGrant(ctx, &req) // the wait reports an error that lasts
	})
}

// wait releases the locks after i, and acquires lock i. If the wait stalled, the
// earlier locks have been released too.
func (m *multiAcquisition) wait(ctx context.Context, i int) (stalled bool, err error) {
	if slices.ContainsFunc(m.grants[i:], func(g *lease.Grant) bool { return g != nil }) {
		m.rollBackFrom(ctx, i, false)
	}
	req := m.reqs[i] // a copy, because it gets the observer of this wait
	req.Try, req.MaxWait = false, m.maxWait(i)
	if i < m.released {
		m.patience = max(m.patience, 2*m.stalled)
	} else {
		m.waits++
	}
	if i == 0 {
		m.grants[i], err = m.locker.requestGrant(ctx, &req)
		return false, err
	}
	began := time.Now()
	err = m.waitHolding(ctx, &req, i)
	if stalled = m.grants[0] == nil; stalled {
		m.released, m.stalled = i, max(time.Since(began), m.patience)
	}
	return stalled, err
}

// waitHolding acquires lock i. If the wait stalls, another goroutine releases the
// earlier locks, so the call keeps its entry in the queue.
func (m *multiAcquisition) waitHolding(ctx context.Context, req *coordinator.Request, i int) (err error) {
	var watch *coordinator.StallWatch
	queued, ended := make(chan struct{}), make(chan struct{})
	req.OnWait = sync.OnceFunc(func() { // not called for a free lock, however slow the link is
		watch = m.locker.core.coordinator.WatchStall(&req.Key)
		close(queued)
	})
	releasing, stopReleasing := context.WithCancel(context.WithoutCancel(ctx))
	acquire := func() {
		defer func() { // also after a panic
			close(ended)
			if watch != nil {
				watch.Leave(m.grants[i] != nil)
			}
			// From now on, a release that is under way delays the caller like any rollback.
			budget, cancel := rollbackBudget(ctx, m.locker.opts.maxWait, m.grants[i] == nil)
			defer cancel()
			select {
			case <-releasing.Done():
			case <-budget.Done():
				stopReleasing()
			}
		}()
		m.grants[i], err = m.locker.requestGrant(ctx, req)
	}
	releaseOnStall := func() {
		defer stopReleasing()
		select {
		case <-ended:
		case <-queued:
			if watch.Await(m.patience, ended) {
				m.release(ctx, releasing, m.grants[:i])
			}
		}
	}
	coordinator.Concurrently(2, func(k int) { []func(){acquire, releaseOnStall}[k]() })
	return err
}

// rollBackFrom releases the locks from first on. Before that it ends any pending
// try, which is the head of its local queue and would hold up other waiters.
func (m *multiAcquisition) rollBackFrom(ctx context.Context, first int, failed bool) {
	for i := first; i < len(m.reqs); i++ {
		m.locker.core.coordinator.Abandon(&m.reqs[i])
	}
	budget, cancel := rollbackBudget(ctx, m.locker.opts.maxWait, failed)
	defer cancel()
	m.release(ctx, budget, m.grants[first:])
}

// release releases the locks in a part of m.grants, and clears that part.
func (m *multiAcquisition) release(ctx, budget context.Context, grants []*lease.Grant) {
	var held []*lease.Grant
	for _, g := range grants {
		if g != nil {
			g.ForbidLinger() // it was never used, and another process may need it to finish
			held = append(held, g)
		}
	}
	clear(grants)
	if len(held) > 0 {
		_ = newLocks(m.locker.core, held, ctx, ctx).release(budget)
	}
}
