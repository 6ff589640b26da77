package lockcron

import (
	"context"
	"log/slog"
	"sync"
)

// jobNames detects jobs that share a name, and therefore a lock. gocron does not
// tell a Locker which job is asking. But each job has its own context, which ends
// when the job is removed or updated, so the Done channel identifies the job.
type jobNames struct {
	first   sync.Map // from a name to the *namedJob that used it first
	warning sync.Once
	dropped sync.Map // the jobs that warnOfDrop has reported
}

type namedJob struct {
	removed <-chan struct{}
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
		n.warning.Do(func() {
			slog.WarnContext(ctx, "lock: several jobs share a name, and therefore a lock; "+
				"unless they should exclude each other, give each its own gocron.WithName", "name", name)
		})
	}
}

// warnOfDrop reports a run that has waited behind another job of its name, and then found that
// another process has the name. If every process schedules the same jobs, that loses nothing
// and happens at each run. So it warns only once for each job.
func (n *jobNames) warnOfDrop(ctx context.Context, name string) {
	if _, seen := n.dropped.LoadOrStore(ctx.Done(), true); seen {
		return
	}
	context.AfterFunc(ctx, func() { n.dropped.Delete(ctx.Done()) })
	slog.WarnContext(ctx, "lock: skipping a queued run, because another process has its name; "+
		"unless every process schedules this job, give it its own gocron.WithName", "name", name)
}
