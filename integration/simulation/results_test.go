package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
)

// result is the error of a call that was not granted, or the end of a job that
// succeeded under Once.
type result struct {
	call history.Window // of a job: from its end until Once returned
	keep time.Duration  // of a job's done mark; 0 for a call
	err  error
}

func (w *world) recordResult(r result) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.results = append(w.results, r)
}

// checkResults returns the results that the rest of the run contradicts.
func (w *world) checkResults() (violations []string) {
	for _, r := range w.results {
		if problem := w.contradiction(r); problem != "" {
			violations = append(violations, fmt.Sprintf("at %v: %s (error: %v)", r.call.To, problem, r.err))
		}
	}
	return violations
}

func (w *world) contradiction(r result) string {
	calm := !slices.ContainsFunc(w.faults, func(f injected) bool { return f.From <= r.call.To })
	inPeriod := func(period history.Window) bool { return period.From <= r.call.To }
	succeeded := func(job result) bool { return job.keep > 0 && job.call.From <= r.call.To }
	switch {
	case r.keep > 0 && r.err == nil && w.grantedDespiteMark(r):
		return "the name was granted although it had a done mark"
	case errors.Is(r.err, lock.ErrDone) && !slices.ContainsFunc(w.results, succeeded):
		return "no job had succeeded"
	case errors.Is(r.err, lock.ErrGracePeriod) && !slices.ContainsFunc(w.gracePeriods, inPeriod):
		return "no grace period had begun"
	case calm && (errors.Is(r.err, errHandover) || errors.Is(r.err, lock.ErrNotMarked)):
		return "a handover or a done mark failed without a fault"
	case errors.Is(r.err, errors.ErrUnsupported):
		return "the plan is invalid"
	}
	return ""
}

// grantedDespiteMark reports whether a grant began while the mark of job lasted.
// A flush ends a mark. Without a grace period, it can also leave a holder that
// goes on handing off a lost lease for up to a TTL.
func (w *world) grantedDespiteMark(job result) bool {
	return slices.ContainsFunc(w.events, func(e history.Event) bool {
		flushed := func(f injected) bool {
			return f.kind == flush && f.From <= e.At && (job.call.From <= f.From || w.grace == 0 && e.At < f.From+e.TTL)
		}
		granted := e.Kind == history.Acquired && strings.HasPrefix(e.Name, name)
		marked := job.call.From < e.At && e.At < job.call.From+job.keep-ms // Redis rounds its clock down
		return granted && marked && !slices.ContainsFunc(w.faults, flushed)
	})
}
