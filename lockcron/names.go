package lockcron

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
)

// jobNames detects jobs that share a name, and therefore a lock. gocron does not
// tell a Locker which job is asking. But each job has its own context, which ends
// when the job is removed or updated, so the Done channel identifies the job.
type jobNames struct {
	first   sync.Map // from a name to the *namedJob that used it first
	warning sync.Once
	warned  sync.Map // each jobWarning that warnOnce has logged
}

type namedJob struct {
	removed <-chan struct{}
	shared  atomic.Bool // another job has used its name
}

// warnIfShared warns, only once, if a job other than that of ctx has the name. It does
// not warn about further names. The jobs may be meant to exclude each other, so this is no error.
func (n *jobNames) warnIfShared(ctx context.Context, name string) {
	if ctx.Done() == nil || ctx.Err() != nil {
		return // not a scheduled job
	}
	entry, seen := n.first.LoadOrStore(name, &namedJob{removed: ctx.Done()})
	if !seen {
		context.AfterFunc(ctx, func() { n.first.Delete(name) })
	}
	first := entry.(*namedJob)
	if first.removed == ctx.Done() {
		return
	}
	select {
	case <-first.removed: // its entry is about to be deleted
	default:
		first.shared.Store(true)
		n.warning.Do(func() {
			slog.WarnContext(ctx, "lock: several jobs share a name, and therefore a lock; "+
				"unless they should exclude each other, give each its own gocron.WithName", "name", name)
		})
	}
}

// isShared reports whether warnIfShared has seen several jobs with the name.
func (n *jobNames) isShared(name string) bool {
	entry, ok := n.first.Load(name)
	return ok && entry.(*namedJob).shared.Load()
}

// These skips lose nothing if every process schedules the same jobs, and can happen at each run.
const (
	skippedQueued = "lock: skipping a queued run, because another process has its name; " +
		"unless every process schedules this job, give it its own gocron.WithName"
	skippedLate = "lock: skipping a run that a stall or an outage may have delayed, " +
		"because its job has run since that began"
)

type jobWarning struct {
	job     <-chan struct{}
	message string
}

// warnOnce logs a message, unless it has done so for the job of ctx.
func (n *jobNames) warnOnce(ctx context.Context, name, message string) {
	w := jobWarning{ctx.Done(), message}
	if _, seen := n.warned.LoadOrStore(w, true); seen {
		return
	}
	context.AfterFunc(ctx, func() { n.warned.Delete(w) })
	slog.WarnContext(ctx, message, "name", name)
}
