package lockcron

// Processes agree on a run by the second in which they start it. A stall or an outage can make
// them start it in different seconds, so a process that was held up also checks the marks of
// the seconds since then. At any other time, such a mark belongs to another run: one by
// Job.RunNow, or that of another job with the same name. So it must not be checked.
//
// A late process marks only the second in which it starts. So a process that was not held up repeats
// the run if its clock is so far behind that it starts after the late one.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock"
)

// maxLookBack is how many seconds back a run checks at most. It covers an outage of 10 s,
// the time to reconnect, and the time for which the runs ahead in a scheduler then hold back.
const maxLookBack = 15

var errRanElsewhere = fmt.Errorf("the job has started elsewhere since this process was held up: %w", lock.ErrHeld)

// earliestDue returns the first second in which a run that starts in the second due can really have been due.
// The first half of the time since the name's previous run belongs to that run, which may have been late too.
func (m *markLocker) earliestDue(q *queue, due int64) int64 {
	return max(m.created, (q.lastAttempt+due)/2+1)
}

// checkMarks returns errRanElsewhere if a recent delay can have made r late,
// and a second other than r.due has been marked since that delay began.
func (m *markLocker) checkMarks(ctx context.Context, r run) error {
	now := dueSecond(time.Now())
	first, delayed := m.delays.since(max(r.earliest, now-maxLookBack))
	if !delayed || r.queued || m.names.isShared(r.name) {
		return nil
	}
	var found atomic.Bool
	var checks sync.WaitGroup
	for second := first; second <= now; second++ {
		checks.Go(func() {
			if second != r.due && m.isMarked(ctx, r.name, second) {
				found.Store(true)
			}
		})
	}
	checks.Wait()
	if found.Load() {
		return errRanElsewhere
	}
	return nil
}

// isMarked returns false after a failure, because every process could fail alike.
func (m *markLocker) isMarked(ctx context.Context, job string, second int64) bool {
	marks, name := m.markOf(job, second)
	info, _ := marks.Inspect(ctx, name)
	return info.Held || info.Kept
}
