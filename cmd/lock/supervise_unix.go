//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/lock/lock"
)

// pollInterval is how often a stopped or terminating job is checked.
const pollInterval = 20 * time.Millisecond

// supervisor keeps a job from outliving its lock. It never writes output,
// because a full pipe or a paused terminal would block it.
type supervisor struct {
	job            *job
	lock           *lock.Lock
	grace, maxHold time.Duration
	margin         time.Duration // time for SIGKILL to act before the lease ends
	singleChild    bool          // forward signals only to the command
	filter         signalFilter  // runs only with singleChild and a terminal
	started        time.Time

	interrupted bool      // this process has received SIGINT
	cancelled   bool      // Ctrl-C ended the wait for helpers
	terminated  time.Time // when this process last received SIGTERM, or zero
	helpersEnd  time.Time // until when processes may outlast the command; zero until that is decided
	graceEnd    time.Time // zero until the job is being terminated
	killed      time.Time // when SIGKILL was first sent
	reason      error     // why the command was stopped, if it was
	leftovers   bool      // it exited by itself, and left processes that had to be stopped
}

// supervise runs a command, and returns its exit status once all its processes
// are gone. It also reports whether it stopped any that the command left behind.
func supervise(ctx context.Context, lk *lock.Lock, o *options, argv []string) (status int, leftovers bool, _ error) {
	// These handlers stay installed, so that no signal prevents the release.
	// SIGCHLD has its own channel, because a burst could displace the others.
	signals, children := make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	defer signal.Ignore(syscall.SIGTTOU) // or a write under "stty tostop" would spin
	var filter signalFilter
	if o.singleChild && foregroundGroup() != -1 {
		filter.start()
		defer filter.stop()
	}
	j := newJob()
	switch {
	case ctx.Err() != nil:
		return 0, false, context.Cause(ctx)
	case !lk.Valid():
		return 0, false, exitf(exitLost, "command not started: %v", context.Cause(lk.Context()))
	}
	if err := j.start(argv, o.environment(lk)); err != nil {
		return 0, false, err
	}
	s := &supervisor{
		job: j, lock: lk, grace: o.grace, maxHold: o.maxHold, singleChild: o.singleChild, filter: filter,
		margin: min(o.ttl/20, time.Second), started: time.Now(),
	}
	s.wait(signals, children)
	j.returnTerminal()
	if s.reason != nil {
		return 0, false, exitf(exitLost, "command stopped: %v", s.reason)
	}
	if s.cancelled { // so that a calling script stops too
		return 0, s.leftovers, errInterrupt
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
		for len(signals) > 0 {
			s.forward(<-signals)
		}
		if s.finished() {
			return
		}
		next := s.enforce()
		if s.job.stopped {
			s.job.resume()
		}
		if (s.job.stopped || s.job.exited) && s.killed.IsZero() {
			next = min(next, pollInterval)
		}
		select {
		case sig := <-signals:
			s.forward(sig)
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

// flushSignals waits until the signals received so far are in their channels,
// which signal.Stop does. A signal sent to the whole process group can end the
// command sooner than that.
func flushSignals() {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGCHLD)
	signal.Stop(c)
}

func (s *supervisor) finished() bool {
	// A process group lasts as long as its zombies, and a container may have no
	// init process to reap them.
	onlyZombies := s.job.tree == nil && s.job.exited &&
		!s.killed.IsZero() && time.Since(s.killed) > time.Second
	return onlyZombies || s.job.done()
}

// forward passes a signal on to the job.
func (s *supervisor) forward(received os.Signal) {
	sig := received.(syscall.Signal)
	switch sig {
	case syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU:
		if s.job.tree != nil { // the job shares the group that got the signal
			s.job.noteStop(sig)
		}
		return
	case syscall.SIGTERM:
		s.terminated, s.helpersEnd = time.Now(), time.Now()
	case syscall.SIGINT:
		// Background processes ignore Ctrl-C, so it ends the wait for them. But after an
		// earlier one, a worker may still be cleaning up.
		if waiting := s.job.exited && !s.helpersEnd.IsZero(); waiting && !s.interrupted {
			s.helpersEnd, s.cancelled = time.Now(), inForeground()
		}
		s.interrupted = true
	}
	// If the terminal sent the signal, this group has it already, and a second
	// makes many programs skip cleanup.
	mayHaveIt := slices.Contains(terminalSignals, received) && s.job.sharesGroup()
	switch {
	case mayHaveIt && s.filter.submit(sig):
	case mayHaveIt && inForeground(): // the sender is unknown, so assume the terminal
	case s.singleChild:
		s.job.signalCommand(sig)
	default:
		s.job.signal(sig)
	}
	s.job.wake()
}

// enforce sends SIGTERM or SIGKILL if one is due, and returns when to check
// again.
func (s *supervisor) enforce() time.Duration {
	if s.graceEnd.IsZero() {
		left, reason := s.timeLeft()
		if left > 0 {
			return left
		}
		if !s.job.exited {
			s.reason = reason
		}
		s.graceEnd = time.Now().Add(s.grace)
		if !s.cleaningUp() {
			s.leftovers = s.job.exited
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
	// Repeat it to catch processes forked meanwhile, and back off in case one
	// cannot be killed.
	s.job.signal(syscall.SIGKILL)
	return min(time.Since(s.killed), time.Second)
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
		s.helpersEnd = cmp.Or(s.helpersEnd, time.Now().Add(s.grace))
		left = min(left, time.Until(s.helpersEnd))
	}
	return left, reason
}
