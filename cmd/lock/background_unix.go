//go:build unix

package main

// If the command succeeds, the work that it has left in the background keeps the lock, as under
// flock. Each time the grace time ends, the supervisor starts it again unless only daemons are left.

import (
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// shownWork is how many processes the message about background work lists.
const shownWork = 3

// stopSignals end the wait for background work.
var stopSignals = []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT}

func (s *supervisor) mayAwaitWork() bool {
	return s.awaitsWork && s.job.exited && s.job.exitStatus() == 0 && s.graceEnd.IsZero()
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
// does not: it can miss a process whose parent forks and exits, or that a signal has just killed.
func onlyDaemons(work []string, daemons []int) bool { return len(work) == 0 && len(daemons) > 0 }

// keepsWaitingForWork reports whether the grace time starts again.
func (s *supervisor) keepsWaitingForWork() bool {
	if !s.mayAwaitWork() {
		return false
	}
	work, daemons := s.job.leftovers()
	if onlyDaemons(work, daemons) {
		return false
	}
	s.stopDaemons(daemons)
	if len(work) > 0 && !s.announced {
		s.announced = true
		s.job.returnTerminal()         // or Ctrl-C could not end the wait
		signal.Ignore(syscall.SIGTTOU) // or the write would stop the job under "stty tostop"
		go warnf("the command has exited; keeping the lock until its background work ends: %s", describeWork(work))
	}
	return true
}

// stopDaemons sends SIGTERM to each new daemon, and SIGKILL to those that it has seen before. That
// cannot wait until the work ends, because the tee of "exec > >(tee log)" waits for the daemons.
func (s *supervisor) stopDaemons(daemons []int) {
	for _, pid := range daemons {
		if s.leftovers = true; slices.Contains(s.daemons, pid) {
			signalAll([]int{pid}, syscall.SIGKILL)
		} else {
			signalAll([]int{pid}, syscall.SIGTERM, syscall.SIGCONT)
		}
	}
	s.daemons = daemons
}

func describeWork(work []string) string {
	if more := len(work) - shownWork; more > 0 {
		return strings.Join(work[:shownWork], ", ") + " and " + count(more, "other")
	}
	return strings.Join(work, ", ")
}

// endWaitForWork ends the wait if sig asks to stop. If the wait has not begun, the command
// may have exited because of sig, so its status stands, and its leftovers get the grace time.
func (s *supervisor) endWaitForWork(sig syscall.Signal) {
	if !slices.Contains(stopSignals, sig) {
		return
	}
	if !s.helpersEnd.IsZero() && s.mayAwaitWork() && !onlyDaemons(s.job.leftovers()) {
		s.workSignal, s.helpersEnd = sig, time.Now()
	}
	s.awaitsWork = false
}
