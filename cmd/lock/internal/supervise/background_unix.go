//go:build unix

package supervise

// This file handles the processes that are still running when the command exits.
//
// By default, they get the grace time and are then stopped. With Config.AwaitWork, if the command has
// succeeded, the supervisor first waits until its background work has ended, as flock does. It does not
// wait for daemons, but stops them only after the work, which may be using one, such as an ssh-agent.
// With Config.Detach, they are all left running.

import (
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// workInterval is how often the wait checks whether only daemons are left, which no event reports.
const workInterval = time.Second

// stopSignals end the wait for background work.
var stopSignals = []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT}

// mayDetach reports whether the lock may be released now, whatever is still running. A job
// that was told to stop must be gone first, because a step of it may outlast the command. But
// a command that succeeds after SIGHUP has taken it for a request to reload.
func (s *supervisor) mayDetach() bool {
	stopped := !s.graceEnd.IsZero() || s.job.guardKilled || (s.hungUp && s.job.exitStatus() != 0)
	return s.Detach && s.job.exited && !stopped
}

// detach leaves the job's processes running if mayDetach, and reports whether it has. A signal
// to the process group can kill the command before the handler here has run, so it waits for that.
func (s *supervisor) detach(signals <-chan os.Signal) bool {
	if s.mayDetach() && slices.Contains(stopSignals, syscall.Signal(s.job.exitStatus()-128)) {
		select {
		case sig := <-signals:
			s.receive(sig)
		case <-time.After(handlerDelay):
		}
	}
	if !s.mayDetach() {
		return false
	}
	s.job.detach()
	return true
}

func (s *supervisor) mayAwaitWork() bool {
	return s.AwaitWork && s.job.exited && s.job.exitStatus() == 0 && s.graceEnd.IsZero()
}

// hasWork reports whether the supervisor is waiting for background work.
func (s *supervisor) hasWork() bool {
	if !s.mayAwaitWork() {
		return false
	}
	work, _ := s.job.leftovers()
	return len(work) > 0
}

// onlyDaemons reports whether a scan shows that no work is left. One that finds nothing at all
// does not, because a signal may just have killed the work.
func onlyDaemons(work, daemons []string) bool { return len(work) == 0 && len(daemons) > 0 }

// keepsWaitingForWork reports whether the wait goes on after the grace time.
func (s *supervisor) keepsWaitingForWork() bool {
	if !s.mayAwaitWork() {
		return false
	}
	work, daemons := s.job.leftovers()
	if onlyDaemons(work, daemons) {
		return false
	}
	if len(work) > 0 && !s.announced {
		s.announced = true
		s.job.returnTerminal()         // or Ctrl-C could not end the wait
		signal.Ignore(syscall.SIGTTOU) // or the write would stop the job under "stty tostop"
		go s.OnWait(work, daemons)
	}
	return true
}

// noteSignal ends the wait if sig asks to stop. If the wait has not begun, the command
// may have exited because of sig, so its status stands, and its leftovers get the grace time.
func (s *supervisor) noteSignal(sig syscall.Signal) {
	if !slices.Contains(stopSignals, sig) {
		return
	}
	if !s.helpersEnd.IsZero() && s.mayAwaitWork() && !onlyDaemons(s.job.leftovers()) {
		s.workSignal, s.helpersEnd = sig, time.Now()
	}
	s.AwaitWork = false
	if sig == syscall.SIGHUP {
		s.hungUp = true
	} else {
		s.Detach = false
	}
}
