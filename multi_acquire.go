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
	"github.com/lock/lock/internal/localqueue"
	"github.com/lock/lock/internal/sched"
)

// At first, a stall may last patientRoundTrips before a call releases its locks, but no
// less than minPatience and no more than maxPatience. Passing a lock on takes a few round
// trips, and so does releasing and acquiring again, so a shorter wait only adds load.
const (
	patientRoundTrips = 5
	minPatience       = 5 * time.Millisecond
	maxPatience       = 100 * time.Millisecond
)

// multiAcquisition is the state of one call of AcquireAll or DoAll.
//
// The call tries the locks that it lacks, waits for the first that is not free,
// and repeats that until it holds them all. While it waits, it holds no later
// lock, so calls cannot deadlock. It releases the earlier locks when the queue
// stalls, so that a stuck name does not block them, and tries them again when the
// queue moves. To prevent starvation, its patience doubles whenever a wait ends while
// the earlier locks are released. If another caller has taken one of them, the new
// patience is also at least twice as long as that wait.
//
// Calls in a moving queue keep their locks. Otherwise each would hold the busy
// name for one more round trip, and the queue could keep growing. A call that loses
// a lock during a wait starts again.
type multiAcquisition struct {
	locker *Locker
	reqs   []coordinator.Request // sorted by key
	grants []*lease.Grant        // nil for each lock that the call lacks

	patience time.Duration // how long a stall may last
	start    time.Time
	lastHeld localqueue.LastHeld // when a wait for a holder last ended
}

// run acquires all locks. After an error or a panic, it holds none.
func (m *multiAcquisition) run(ctx context.Context) error {
	n, completed := len(m.reqs), false
	defer func() {
		if !completed {
			m.rollBackFrom(ctx, 0, true)
		}
	}()
	for next, batchSize := 0, sched.MaxConcurrent; next < n; {
		end := min(next+batchSize, n)
		if end-next > 1 { // a wait begins with a try anyway
			m.try(ctx, next, end)
		}
		missing := slices.Index(m.grants[:end], nil)
		next, batchSize = end, min(2*batchSize, sched.MaxConcurrent)
		for ; missing >= 0; missing = slices.Index(m.grants[:missing], nil) {
			if err := m.wait(ctx, missing); err != nil {
				return err
			}
			if originOf(m.grants[missing]) != Free { // if no time is left now, that holder is the reason
				m.lastHeld = coordinator.HeldAt(time.Now(), time.Duration(m.locker.core.roundTrip.Load()))
			}
			next, batchSize = missing+1, 2 // the next locks may be busy too, so waste few tries
		}
		if next == n && !lease.AllHeld(m.grants) {
			if m.locker.opts.maxWait > 0 && m.timeLeft() <= 0 {
				return m.lossError()
			}
			m.rollBackFrom(ctx, 0, false)
			next, batchSize = 0, sched.MaxConcurrent
		}
	}
	completed = true
	return nil
}

// maxWait returns the limit on the next wait. It is zero only without WithMaxWait.
func (m *multiAcquisition) maxWait() time.Duration {
	return min(m.locker.opts.maxWait, max(m.timeLeft(), time.Nanosecond))
}

// timeLeft returns what remains of the call's total, which is WithMaxWait for each lock.
func (m *multiAcquisition) timeLeft() time.Duration {
	n := time.Duration(len(m.reqs))
	return n*min(m.locker.opts.maxWait, math.MaxInt64/n) - time.Since(m.start)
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
		reqs[i].MaxWait, reqs[i].Hold.Observer = m.maxWait(), nil
		if events := m.locker.newEmitter(reqs[i].Terms.Name); events != nil {
			reqs[i].Hold.Observer = events
		}
	}
	began, roundTrip := time.Now(), &m.locker.core.roundTrip
	sent := m.locker.core.coordinator.AcquireFree(ctx, reqs, func(i int, g *lease.Grant, err error) {
		if events, ok := reqs[i].Hold.Observer.(*emitter); ok {
			events.acquireDone(ctx, g, err)
		}
		m.grants[first+i], errs[i] = g, err
	})
	if sent {
		roundTrip.Store(int64(time.Since(began)))
	}
	m.patience = max(m.patience, min(patientRoundTrips*time.Duration(roundTrip.Load()), maxPatience))
	for _, err := range errs {
		repanic(err)
	}
}

// tryAgain tries the locks before end that were released in a stall. It does not
// use AcquireFree, which would admit only one of the readers that return together.
func (m *multiAcquisition) tryAgain(ctx context.Context, end int) {
	sched.Concurrently(end, func(i int) {
		if m.grants[i] == nil {
			req := m.reqs[i]
			req.NoWait, req.MaxWait = true, m.maxWait()
			m.grants[i], _ = m.locker.requestGrant(ctx, &req) // a wait follows, and reports an error that lasts
		}
	})
}

// wait releases the locks after i, and acquires lock i. Afterwards the call lacks
// any earlier lock that another caller took during a stall.
func (m *multiAcquisition) wait(ctx context.Context, i int) (err error) {
	if slices.ContainsFunc(m.grants[i:], func(g *lease.Grant) bool { return g != nil }) {
		m.rollBackFrom(ctx, i, false)
	}
	req := m.reqs[i] // a copy, because it gets the observer of this wait
	req.NoWait, req.MaxWait, req.LastHeld = false, m.maxWait(), m.lastHeld
	if i == 0 {
		m.grants[i], err = m.locker.requestGrant(ctx, &req)
		return err
	}
	began := time.Now()
	if err = m.waitHolding(ctx, &req, i); err != nil || !slices.Contains(m.grants[:i], nil) {
		return err
	}
	if m.tryAgain(ctx, i); slices.Contains(m.grants[:i], nil) {
		m.patience = max(m.patience, time.Since(began))
	}
	m.patience *= 2
	return nil
}

// waitHolding acquires lock i. Meanwhile another goroutine releases and retries
// the earlier locks, so the call keeps its entry in the queue.
func (m *multiAcquisition) waitHolding(ctx context.Context, req *coordinator.Request, i int) (err error) {
	var watch *coordinator.StallWatch
	queued, ended := make(chan struct{}), make(chan struct{})
	req.OnWait = sync.OnceFunc(func() { // not called for a free lock, however slow the link is
		watch = m.locker.core.coordinator.WatchStall(&req.Key)
		close(queued)
	})
	following, stopFollowing := outlastWait(ctx, req.MaxWait)
	acquire := func() {
		defer func() { // also after a panic
			close(ended)
			if watch != nil {
				watch.Leave(m.grants[i] != nil)
			}
			// From now on, a command that is under way delays the caller like any rollback.
			budget, cancel := rollbackBudget(ctx, m.locker.opts.maxWait, m.grants[i] == nil)
			defer cancel()
			select {
			case <-following.Done():
			case <-budget.Done():
				stopFollowing()
			}
		}()
		m.grants[i], err = m.locker.requestGrant(ctx, req)
	}
	followQueue := func() {
		defer stopFollowing()
		select {
		case <-ended:
		case <-queued:
			// Under a context that has ended, a release would get a time limit of its own.
			for watch.AwaitStall(m.patience, ended) && following.Err() == nil {
				m.release(ctx, following, m.grants[:i])
				if !watch.AwaitMove(ended) {
					return
				}
				m.tryAgain(following, i)
			}
		}
	}
	// Indexing a slice literal here makes Go 1.27's collector crash if acquire panics:
	// it scans the dead array on this stack frame.
	sched.Concurrently(2, func(k int) {
		if k == 0 {
			acquire()
		} else {
			followQueue()
		}
	})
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
