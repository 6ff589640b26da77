//go:build unix

package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/lock/lock"
)

// pollInterval is how often a stopped or terminating job is checked.
const pollInterval = 20 * time.Millisecond

// supervisor keeps a job from outliving its lock. It never waits for output to be
// written, because a full pipe or a paused terminal would block it.
type supervisor struct {
	job            *job
	lock           *lock.Lock
	grace, maxHold time.Duration
	margin         time.Duration // time for SIGKILL to act before the lease ends
	singleChild    bool          // forward signals only to the command
	filter         signalFilter  // runs only with singleChild and a terminal
	started        time.Time

	received map[os.Signal]time.Time // when this process last received each signal

	detaches   bool           // other processes may outlast the lock: see background_unix.go
	awaitsWork bool           // background work may outlast the grace time
	announced  bool           // that wait has been reported
	hint       string         // ends that report
	workSignal syscall.Signal // that ended that wait, or zero

	hungUp      bool      // this process has received SIGHUP
	interrupted bool      // it has received SIGINT
	cancelled   bool      // Ctrl-C ended the wait for helpers
	terminated  time.Time // when this process last received SIGTERM, or zero
	helpersEnd  time.Time // until when processes may outlast the command; zero until that is decided
	graceEnd    time.Time // zero until the job is being terminated
	killed      time.Time // when SIGKILL was first sent
	reason      error     // why the command was stopped, if it was
	leftovers   []string  // the processes that outlasted the command, and had to be stopped
}

// supervise runs a command, and returns its exit status once all its processes are gone
// or detached. It also describes those that the command left behind, if it has stopped them.
func supervise(
	ctx context.Context, lk *lock.Lock, o *options, argv []string,
) (status int, leftovers []string, _ error) {
	// These handlers stay installed, so that no signal prevents the release.
	signals, children := watchSignals()
	defer signal.Ignore(syscall.SIGTTOU) // or a write under "stty tostop" would spin
	var filter signalFilter
	if o.singleChild && foregroundGroup() != -1 {
		filter.start()
		defer filter.stop()
	}
	j := newJob(o.environment(lk))
	switch {
	case ctx.Err() != nil:
		return 0, nil, context.Cause(ctx)
	case !lk.Valid():
		return 0, nil, exitf(exitLost, "command not started: %v", context.Cause(lk.Context()))
	}
	if err := j.start(argv); err != nil {
		return 0, nil, err
	}
	s := &supervisor{
		job: j, lock: lk, grace: o.grace, maxHold: o.maxHold, singleChild: o.singleChild, filter: filter,
		margin: min(o.ttl/20, time.Second), started: time.Now(),
		received: map[os.Signal]time.Time{}, detaches: o.close, awaitsWork: o.awaitsWork(), hint: o.closeHint(),
	}
	s.wait(signals, children)
	j.returnTerminal()
	if s.reason != nil {
		return 0, nil, exitf(exitLost, "command stopped: %v", s.reason)
	}
	if s.cancelled { // so that a calling script stops too
		return 0, s.leftovers, errInterrupt
	}
	if s.workSignal != 0 {
		return 128 + int(s.workSignal), s.leftovers, nil
	}
	return j.exitStatus(), s.leftovers, nil
}

func (s *supervisor) wait(signals, children <-chan os.Signal) {
	lost := s.lock.Context().Done()
	for {
		s.job.reap()
		if s.job.exited {
			flushSignals()
		}
		s.receiveAll(signals)
		if s.detach(signals) || s.finished() {
			return
		}
		next := s.enforce()
		if s.job.stopped {
			s.job.resume()
		}
		if (s.job.stopped || (s.job.exited && s.job.tree == nil)) && s.killed.IsZero() { // no SIGCHLD may follow
			next = min(next, pollInterval)
		}
		select {
		case sig := <-signals:
			s.receive(sig)
		case r, ok := <-s.job.reports:
			awaitSignals()
			switch {
			case !ok:
				s.job.noteGuardGone()
			case r.Signal != 0:
				s.receiveFromGuard(r.Signal, signals)
			default:
				s.job.noteStatus(r.PID, r.WaitStatus)
			}
		case sig := <-s.filter.direct:
			s.job.signalCommand(sig)
			s.job.wake()
		case <-children:
		case <-lost:
			lost = nil
		case <-time.After(next):
		}
	}
}

func (s *supervisor) finished() bool {
	// A process group lasts as long as its zombies, and a container may have no
	// init process to reap them.
	onlyZombies := s.job.tree == nil && s.job.exited &&
		!s.killed.IsZero() && time.Since(s.killed) > time.Second
	return onlyZombies || s.job.done()
}

// enforce sends SIGTERM or SIGKILL if one is due, and returns when to check
// again.
func (s *supervisor) enforce() time.Duration {
	if s.graceEnd.IsZero() {
		left, reason := s.timeLeft()
		if left > 0 {
			return left
		}
		if !s.job.exited || s.hasWork() {
			s.reason = reason
		}
		s.graceEnd = time.Now().Add(s.grace)
		if !s.cleaningUp() {
			if s.job.exited { // perhaps only the guard is left
				work, daemons := s.job.leftovers()
				s.leftovers = append(work, daemons...)
			}
			s.job.signal(syscall.SIGTERM, syscall.SIGCONT)
		}
	}
	left := min(time.Until(s.graceEnd), time.Until(s.lock.Deadline())-s.margin)
	if left > 0 {
		return min(left, pollInterval)
	}
	if s.killed.IsZero() {
		s.killed = time.Now()
	}
	return s.job.kill(s.killed)
}

// cleaningUp reports whether all processes of the job have received SIGTERM within the
// grace time. A second one makes many programs skip their cleanup.
func (s *supervisor) cleaningUp() bool { return !s.singleChild && time.Since(s.terminated) < s.grace }

// timeLeft returns how long the job may run before it is terminated, and why.
func (s *supervisor) timeLeft() (time.Duration, error) {
	if cause := context.Cause(s.lock.Context()); cause != nil {
		return 0, cause
	}
	left := time.Until(s.lock.Deadline()) - max(s.grace, s.margin)
	reason := errors.New("the lock could not be renewed in time")
	if hold := s.maxHold - time.Since(s.started); s.maxHold > 0 && hold < left {
		left, reason = hold, errors.New("--max-hold exceeded")
	}
	if s.job.exited { // a helper may still be writing, such as the tee of "exec > >(tee log)"
		now := time.Now()
		switch {
		case s.helpersEnd.IsZero():
			s.helpersEnd = now.Add(s.grace)
		case left > 0 && !now.Before(s.helpersEnd) && s.keepsWaitingForWork():
			s.helpersEnd = now.Add(min(s.grace, workInterval))
		}
		left = min(left, s.helpersEnd.Sub(now))
	}
	return left, reason
}
