//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/supervise"
)

// shownProcesses is how many processes a message lists.
const shownProcesses = 3

// runCommand runs a command, and returns its exit status once all its processes are gone
// or detached. It also describes those that the command left behind, if it has stopped them.
func (o *options) runCommand(
	ctx context.Context, lk *lock.Lock, argv []string,
) (status int, leftovers []string, _ error) {
	r, err := supervise.Run(lk, argv, supervise.Config{
		Env: o.environment(lk), Grace: o.grace, Margin: min(o.ttl/20, time.Second), MaxHold: o.maxHold,
		SingleChild: o.singleChild, Detach: o.close, AwaitWork: o.awaitsWork(), ProcessGroup: o.processGroup,
		BeforeStart: func() error { return checkStart(ctx, lk) }, OnWait: o.warnOfWork,
		OnSurvival: func(processes []string) { warnOfSurvivors(lk, processes) },
	})
	switch failure, ok := errors.AsType[*supervise.StartError](err); {
	case ok:
		return 0, nil, exitf(failure.Status, "%v", err)
	case errors.Is(r.Stopped, supervise.ErrMaxHold):
		return 0, nil, exitf(exitLost, "command stopped: --max-hold exceeded")
	case r.Stopped != nil:
		return 0, nil, exitf(exitLost, "command stopped: %v", r.Stopped)
	case r.Interrupted: // so that a calling script stops too
		return 0, r.Leftovers, errInterrupt
	}
	return r.Status, r.Leftovers, err
}

// checkStart returns an error if the run has been interrupted or the lock lost.
func checkStart(ctx context.Context, lk *lock.Lock) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !lk.Valid():
		return exitf(exitLost, "command not started: %v", context.Cause(lk.Context()))
	}
	return nil
}

func (o *options) warnOfWork(work, daemons []string) {
	list := listProcesses(work)
	if len(daemons) > 0 { // the work may be waiting for them
		list += "; daemons are stopped after that: " + listProcesses(daemons)
	}
	warnf("the command has exited; keeping the lock until its background work ends: %s%s", list, o.closeHint())
}

func warnOfSurvivors(lk *lock.Lock, processes []string) {
	state := "the lock is still held, and is released when the command has ended"
	if !lk.Valid() {
		state = "the lock is lost, so the command may overlap with the next holder"
	}
	warnf("SIGKILL has had no effect on %s; %s", cmp.Or(listProcesses(processes), "the command"), state)
}

// closeHint returns the advice to pass -o, for a message about background processes. It is empty if the run
// has that flag, or is a container's first process, whose exit ends all the others.
func (o *options) closeHint() string {
	if o.close || os.Getpid() == 1 {
		return ""
	}
	return "; to leave such processes running without the lock, pass -o"
}

// awaitsWork reports whether background work may outlast the grace time. A container's script
// expects its helpers, such as a proxy, to end with the first process, and so does not stop them.
func (o *options) awaitsWork() bool { return !o.given["grace"] && !o.singleChild && os.Getpid() != 1 }

func listProcesses(all []string) string {
	if more := len(all) - shownProcesses; more > 0 {
		return strings.Join(all[:shownProcesses], ", ") + " and " + count(more, "other")
	}
	return strings.Join(all, ", ")
}

// raiseInterrupt kills this process with SIGINT, unless that is ignored.
func raiseInterrupt() {
	if signal.Ignored(os.Interrupt) || os.Getpid() == 1 {
		return
	}
	signal.Reset(os.Interrupt)
	_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
	time.Sleep(time.Second) // another thread may be the one to receive it
}
