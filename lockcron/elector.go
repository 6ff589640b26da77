package lockcron

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/leader"
)

const (
	retryDelay = time.Second

	// startupTimeout limits how long IsLeader waits for the first election.
	startupTimeout = 5 * time.Second
)

// A standby cannot tell a leader from a grace period or an outage, because
// leader.Run waits through all of them.
var errNotLeader = errors.New("another process leads, or no leader can be elected yet")

// electionKey is the context key that marks the named lock as a leader election,
// so that lockprom and lockotel do not report it as stuck. The type is unnamed
// so that modules can share it without an import.
type electionKey = struct{ LockElection string }

// Elector reports whether this process is the leader. Create it with
// [Campaign]. The zero value is never the leader. An Elector is safe for
// concurrent use.
type Elector struct {
	startup chan struct{} // closed once IsLeader need not wait
	once    sync.Once     // closes startup

	held   atomic.Pointer[lock.Lock] // nil unless this process leads
	failed atomic.Pointer[error]     // the latest failure, if any

	last     atomic.Pointer[lock.Lock] // the latest lock with which this process led
	expected atomic.Pointer[time.Time] // until when it expects to lead again: see awaitElection
}

// Campaign returns an Elector for gocron.WithDistributedElector. The process
// that holds the named lock is the leader. The Elector competes for that lock
// in the background until ctx ends, and retries after errors.
//
// Each scheduler counts the interval of a job from its own start, so a change of
// leader moves the next run. If deployments can be more frequent than runs, use
// a cron expression, or the job may never become due.
//
// A change of leader can also repeat a run. If the new leader's clock is behind,
// a job that the old leader has just run becomes due there too. Make the job
// idempotent, or call [lock.Locker.Once] in it with a name for each run.
//
// Canceling ctx lets another process lead at once, even if a job is still
// running here. So do not pass a context that a signal cancels, and shut down
// in this order, as the example does:
//
//  1. Call the scheduler's Shutdown, which waits for running jobs. Set
//     gocron.WithStopTimeout to more than the longest job takes.
//  2. Cancel ctx.
//  3. Call l.Wait, so that the lock is released before the process exits.
func Campaign(ctx context.Context, l *lock.Locker, name string) *Elector {
	l, name = l.With(lock.WithTimeToStop(0)), strings.Clone(name)
	ctx = context.WithValue(ctx, electionKey{name}, true)
	e := &Elector{startup: make(chan struct{})}
	go func() {
		defer e.endStartup()
		defer e.expected.Store(nil)
		defer time.AfterFunc(startupTimeout, e.endStartup).Stop()
		for ctx.Err() == nil {
			err := e.campaign(ctx, l, name)
			e.failed.Store(&err)
			if driver.IsPermanent(err) {
				e.endStartup()
			}
			sleep(ctx, retryDelay)
		}
	}()
	return e
}

func (e *Elector) endStartup() { e.once.Do(func() { close(e.startup) }) }

// campaign competes for the lock until it fails or ctx ends. It never returns nil.
func (e *Elector) campaign(ctx context.Context, l *lock.Locker, name string) (err error) {
	defer func() {
		if p := recover(); p != nil { // from a client hook; no caller could recover it
			err = driver.Permanent(fmt.Errorf("panic: %v", p))
		}
	}()
	// leader.Run reports neither a holder nor an outage, so try once first.
	err = l.With(lock.WithExclusive(), lock.WithLinger(0), lock.WithRetryWindow(0)).TryDo(ctx, name, e.lead)
	if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrLost) {
		return err
	}
	e.failed.Store(nil)
	e.endStartup()
	return leader.Run(onPause(ctx, func(left time.Duration) { e.awaitElection(ctx, left) }), l, name, e.lead)
}

func (e *Elector) lead(ctx context.Context) error {
	lk, _ := lock.FromContext(ctx)
	e.failed.Store(nil)
	e.held.Store(lk)
	defer e.held.Store(nil)
	e.last.Store(lk)
	e.expected.Store(nil)
	e.endStartup()
	<-ctx.Done()
	return context.Cause(ctx)
}

// IsLeader returns nil if this process is the leader, and otherwise an error
// that says why it is not. IsLeader sends no command to Redis.
//
// During the first five seconds after [Campaign], IsLeader waits until the
// first election has a result or ctx ends, so that a job that is due at startup
// is not skipped. If a grace period or the pause after a restart delays the
// election for longer than that, the job is still skipped. In the process that was
// leading when Redis restarted, IsLeader waits for the whole pause.
func (e *Elector) IsLeader(ctx context.Context) error {
	if e.startup != nil {
		select {
		case <-e.startup:
		case <-ctx.Done():
		}
	}
	e.awaitReelection(ctx)
	if lk := e.held.Load(); lk != nil && lk.Valid() && lk.Context().Err() == nil {
		return nil
	}
	if err := e.failed.Load(); err != nil {
		logSkip(ctx, *err)
		return *err
	}
	return errNotLeader
}
