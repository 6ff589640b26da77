//go:build unix

package supervise

// This file has the supervisor's handling of the signals that it receives.

import (
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// repeatWindow is how long after a signal to this process the same signal to the guard counts as a
// copy. systemd, for example, signals the main process and then all others.
const repeatWindow = time.Second

// handlerDelay is how long a busy machine can take to run a signal's handler in this process.
const handlerDelay = 250 * time.Millisecond

// watchSignals handles the signals that could end or stop this process, and SIGCHLD. That one
// has its own channel, because a burst could displace the others.
func watchSignals() (signals, children chan os.Signal) {
	signals, children = make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	return signals, children
}

// flushSignals waits until every signal whose handler has run is in its channel. Without that wait,
// a signal to the whole process group could end the command before the supervisor has seen the signal.
// It relies on signal.Stop, which returns only when the runtime has no signal left to deliver.
func flushSignals() {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGCHLD)
	signal.Stop(c)
}

// awaitSignals is like flushSignals, but also waits for the signals that are still pending in the kernel.
// A message from another process can overtake those, whereas a SIGCHLD is delivered after them.
//
// A thread can also take a signal, and lose its processor before the handler has run. It handles no other
// signal until then, so each thread gets a SIGCHLD of its own. A thread may never handle it, because it
// exits, or belongs to a C library that blocks signals. The caller may have to send SIGKILL, so limit
// applies to all threads together.
func awaitSignals(limit time.Duration) {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGCHLD)
	defer signal.Stop(c)
	if syscall.Kill(os.Getpid(), syscall.SIGCHLD) == nil {
		<-c
	}
	deadline := time.After(limit)
	for _, thread := range threads() {
		if signalThread(thread, syscall.SIGCHLD) == nil {
			select {
			case <-c:
			case <-deadline:
				return
			}
		}
	}
}

func (s *supervisor) receive(sig os.Signal) {
	s.received[sig] = time.Now()
	s.forward(sig)
}

func (s *supervisor) receiveAll(signals <-chan os.Signal) {
	for len(signals) > 0 {
		s.receive(<-signals)
	}
}

// receiveFromGuard handles a signal to the command's parent as if this process had received it.
func (s *supervisor) receiveFromGuard(sig os.Signal, signals <-chan os.Signal) {
	if s.receiveAll(signals); time.Since(s.received[sig]) >= repeatWindow {
		s.forward(sig)
	}
}

// forward passes a signal on to the job.
func (s *supervisor) forward(received os.Signal) {
	sig := received.(syscall.Signal)
	s.noteSignal(sig)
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
	case s.SingleChild:
		s.job.signalCommand(sig)
	default:
		s.job.signal(sig)
	}
	s.job.wake()
}
