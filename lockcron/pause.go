package lockcron

import (
	"context"
	"time"
)

// pauseKey is the context key for a function that waits out the pause after a restart. A
// call that meets the pause calls it, and then tries again, even if it is a Try call. The
// wait counts towards the minimum hold. The type is unnamed, as electionKey is.
type pauseKey = struct{ LockPause struct{} }

func onPause(ctx context.Context, wait func(left time.Duration)) context.Context {
	return context.WithValue(ctx, pauseKey{}, wait)
}

// sleep reports whether it has slept for all of d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Only the process that was leading when Redis went down knows which runs have happened.
// So it delays the runs that are due in the pause, and the others let it win the election.
const (
	headStart = time.Second

	// lastLeaderFor is how long after its lease a process assumes that no other has led.
	lastLeaderFor = time.Minute
)

// awaitElection waits until this process may compete again after a pause.
func (e *Elector) awaitElection(ctx context.Context, left time.Duration) {
	if last := e.last.Load(); last != nil && time.Since(last.Deadline()) < lastLeaderFor {
		e.expected.Store(new(time.Now().Add(left + headStart)))
	} else {
		left += headStart
	}
	sleep(ctx, left)
}

// awaitReelection waits while this process expects to lead again after a pause.
func (e *Elector) awaitReelection(ctx context.Context) {
	for {
		until := e.expected.Load()
		if until == nil || !time.Now().Before(*until) || !sleep(ctx, 10*time.Millisecond) {
			return
		}
	}
}
