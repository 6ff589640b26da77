//go:build unix

package main

// This file decides what happens to the processes that outlast the command. They get the grace
// time, and are then stopped. But if the command has succeeded, its background work keeps the lock,
// as under flock: the supervisor goes on waiting until only daemons are left. The daemons
// are not stopped before that, because the work may be using them, as it does an ssh-agent.
// With -o, they are all left running instead.

import (
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// shownProcesses is how many processes a message lists.
const shownProcesses = 3

// workInterval is how often the wait checks whether only daemons are left, which no event reports.
const workInterval = time.Second

// stopSignals end the wait for background work.
var stopSignals = []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT}

// mayDetach reports whether the lock may be released now, whatever is still running. A job
// that was told to stop must be gone first, because a step of it may outlast the command. But
// a command that succeeds after SIGHUP has taken it for a request to reload.
func (s *supervisor) mayDetach() bool {
	stopped := !s.graceEnd.IsZero() || s.job.guardKilled || (s.hungUp && s.job.exitStatus() != 0)
	return s.detaches && s.job.exited && !stopped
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

// closeHint ends the messages about other processes, unless the flag would not help.
func (o *options) closeHint() string {
	if o.close || os.Getpid() == 1 {
		return ""
	}
	return "; to leave such processes running without the lock, pass -o"
}

// awaitsWork reports whether background work may outlast the grace time. A container's script
// expects its helpers, such as a proxy, to end with the first process, and so does not stop them.
func (o *options) awaitsWork() bool { return !o.given["grace"] && !o.singleChild && os.Getpid() != 1 }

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
		list := listProcesses(work)
		if len(daemons) > 0 { // the work may be waiting for them
			list += "; daemons are stopped after that: " + listProcesses(daemons)
		}
		go warnf("the command has exited; keeping the lock until its background work ends: %s%s", list, s.hint)
	}
	return true
}

func listProcesses(all []string) string {
	if more := len(all) - shownProcesses; more > 0 {
		return strings.Join(all[:shownProcesses], ", ") + " and " + count(more, "other")
	}
	return strings.Join(all, ", ")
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
	s.awaitsWork = false
	if sig == syscall.SIGHUP {
		s.hungUp = true
	} else {
		s.detaches = false
	}
}
