//go:build unix

package supervise

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// pollInterval is how often a stopped or terminating job is checked.
const pollInterval = 20 * time.Millisecond

// killPatience is how long a job may survive SIGKILL before that is reported.
const killPatience = 2 * time.Second

// ErrMaxHold is the reason for stopping a command that has run for [Config.MaxHold].
var ErrMaxHold = errors.New("the time limit was exceeded")

// A Lease is a held lock.
type Lease interface {
	// Context is cancelled, with a cause, when the lock is lost.
	Context() context.Context
	// Deadline returns when the lease ends unless it is renewed.
	Deadline() time.Time
}

// Config describes how to run a command. Its functions must not be nil.
type Config struct {
	Env     []string
	Grace   time.Duration // time between SIGTERM and SIGKILL, and for processes that outlast the command
	Margin  time.Duration // time for SIGKILL to act before the lease ends
	MaxHold time.Duration // when to stop the command; zero means never

	SingleChild  bool // forward signals only to the command
	Detach       bool // other processes may outlast the lock
	AwaitWork    bool // background work may outlast Grace
	ProcessGroup bool // use a process group even where descendants can be tracked

	// BeforeStart is called after the preparations, which take time. If it fails, Run returns its error.
	BeforeStart func() error
	// OnWait is called at most once, in its own goroutine, when background work has outlasted Grace.
	OnWait func(work, daemons []string)
	// OnSurvival is called at most once, in its own goroutine, when SIGKILL has had no effect. The list
	// may be empty, because a process looks dead once its first thread has exited.
	OnSurvival func(processes []string)
}

// Result describes how a command has ended.
type Result struct {
	Status      int      // as a shell reports it; 128+N also if signal N ended the wait for background work
	Stopped     error    // why the command was stopped, if it was
	Interrupted bool     // Ctrl-C ended the wait for the processes that outlasted the command
	Leftovers   []string // the processes that outlasted the command, and had to be stopped
}

// supervisor keeps a job from outliving its lock. It never waits for output to be
// written, because a full pipe or a paused terminal would block it.
type supervisor struct {
	Config // signals turn off Detach and AwaitWork

	job     *job
	lease   Lease
	filter  signalFilter // runs only with SingleChild and a terminal
	started time.Time

	received map[os.Signal]time.Time // when this process last received each signal

	announced  bool           // the wait for background work has been reported
	workSignal syscall.Signal // that ended that wait, or zero

	hungUp      bool      // this process has received SIGHUP
	interrupted bool      // it has received SIGINT
	cancelled   bool      // Ctrl-C ended the wait for helpers
	terminated  time.Time // when this process last received SIGTERM, or zero
	helpersEnd  time.Time // until when processes may outlast the command; zero until that is decided
	graceEnd    time.Time // zero until the job is being terminated
	killed      time.Time // when SIGKILL was first sent
	survived    bool      // it has been reported that SIGKILL had no effect
	reason      error     // why the command was stopped, if it was
	leftovers   []string  // the processes that outlasted the command, and had to be stopped
}

// Run runs a command, and returns once all its processes are gone or detached. An error means
// that the command could not be started, and is usually a [*StartError].
func Run(lease Lease, argv []string, c Config) (Result, error) {
	// These handlers stay installed, so that no signal prevents the release.
	signals, children := watchSignals()
	defer signal.Ignore(syscall.SIGTTOU) // or a write under "stty tostop" would spin
	var filter signalFilter
	if c.SingleChild && foregroundGroup() != -1 {
		filter.start()
		defer filter.stop()
	}
	j := newJob(c.Env, c.ProcessGroup)
	if err := c.BeforeStart(); err != nil {
		return Result{}, err
	}
	if err := j.start(argv); err != nil {
		return Result{}, err
	}
	s := &supervisor{
		Config: c, job: j, lease: lease, filter: filter, started: time.Now(), received: map[os.Signal]time.Time{},
	}
	s.wait(signals, children)
	j.returnTerminal()
	status := j.exitStatus()
	if s.workSignal != 0 {
		status = 128 + int(s.workSignal)
	}
	return Result{Status: status, Stopped: s.reason, Interrupted: s.cancelled, Leftovers: s.leftovers}, nil
}

func (s *supervisor) wait(signals, children <-chan os.Signal) {
	lost := s.lease.Context().Done()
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
			awaitSignals(handlerDelay)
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
		s.graceEnd = time.Now().Add(s.Grace)
		if !s.cleaningUp() {
			if s.job.exited { // perhaps only the guard is left
				work, daemons := s.job.leftovers()
				s.leftovers = append(work, daemons...)
			}
			s.job.signal(syscall.SIGTERM, syscall.SIGCONT)
		}
	}
	left := min(time.Until(s.graceEnd), time.Until(s.lease.Deadline())-s.Margin)
	if left > 0 {
		return min(left, pollInterval)
	}
	if s.killed.IsZero() {
		s.killed = time.Now()
	}
	next := s.job.kill(s.killed)
	s.reportSurvival()
	return next
}

// reportSurvival explains why Run does not return. A process survives SIGKILL while it waits for
// a hung disk, or if this one may not signal it.
func (s *supervisor) reportSurvival() {
	if s.survived || time.Since(s.killed) < killPatience {
		return
	}
	s.survived = true
	signal.Ignore(syscall.SIGTTOU) // or the write would spin under "stty tostop"
	go s.OnSurvival(slices.Concat(s.job.leftovers()))
}

// cleaningUp reports whether all processes of the job have received SIGTERM within the
// grace time. A second one makes many programs skip their cleanup.
func (s *supervisor) cleaningUp() bool { return !s.SingleChild && time.Since(s.terminated) < s.Grace }

// timeLeft returns how long the job may run before it is terminated, and why.
func (s *supervisor) timeLeft() (time.Duration, error) {
	if cause := context.Cause(s.lease.Context()); cause != nil {
		return 0, cause
	}
	left := time.Until(s.lease.Deadline()) - max(s.Grace, s.Margin)
	reason := errors.New("the lock could not be renewed in time")
	if hold := s.MaxHold - time.Since(s.started); s.MaxHold > 0 && hold < left {
		left, reason = hold, ErrMaxHold
	}
	if s.job.exited { // a helper may still be writing, such as the tee of "exec > >(tee log)"
		now := time.Now()
		switch {
		case s.helpersEnd.IsZero():
			s.helpersEnd = now.Add(s.Grace)
		case left > 0 && !now.Before(s.helpersEnd) && s.keepsWaitingForWork():
			s.helpersEnd = now.Add(min(s.Grace, workInterval))
		}
		left = min(left, s.helpersEnd.Sub(now))
	}
	return left, reason
}
