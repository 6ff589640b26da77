//go:build unix

package run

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
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/supervise"
)

// shownProcesses is how many processes a message lists.
const shownProcesses = 3

// runCommand runs a command, and returns its exit status once all its processes are gone
// or detached. It also describes those that the command left behind, if it has stopped them.
func (r *runner) runCommand(
	ctx context.Context, lk *lock.Lock, argv []string,
) (status int, leftovers []string, _ error) {
	result, err := supervise.Run(lk, argv, supervise.Config{
		Env: r.environment(lk), Grace: r.grace, Margin: min(r.conn.TTL/20, time.Second), MaxHold: r.maxHold,
		SingleChild: r.singleChild, Detach: r.close, AwaitWork: r.awaitsWork(), ProcessGroup: r.processGroup,
		BeforeStart: func() error { return checkStart(ctx, lk) }, OnWait: r.warnOfWork,
		OnSurvival: func(processes []string) { warnOfSurvivors(lk, processes) },
	})
	switch failure, ok := errors.AsType[*supervise.StartError](err); {
	case ok:
		return 0, nil, exit.Errorf(failure.Status, "%v", err)
	case errors.Is(result.Stopped, supervise.ErrMaxHold):
		return 0, nil, exit.Errorf(exit.Lost, "command stopped: --max-hold exceeded")
	case result.Stopped != nil:
		return 0, nil, exit.Errorf(exit.Lost, "command stopped: %v", result.Stopped)
	case result.Interrupted: // so that a calling script stops too
		return 0, result.Leftovers, exit.ErrInterrupt
	}
	return result.Status, result.Leftovers, err
}

// checkStart returns an error if the run has been interrupted or the lock lost.
func checkStart(ctx context.Context, lk *lock.Lock) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !lk.Valid():
		return exit.Errorf(exit.Lost, "command not started: %v", context.Cause(lk.Context()))
	}
	return nil
}

func (r *runner) warnOfWork(work, daemons []string) {
	list := listProcesses(work)
	if len(daemons) > 0 { // the work may be waiting for them
		list += "; daemons are stopped after that: " + listProcesses(daemons)
	}
	output.Warnf("the command has exited; keeping the lock until its background work ends: %s%s", list, r.closeHint())
}

func warnOfSurvivors(lk *lock.Lock, processes []string) {
	state := "the lock is still held, and is released when the command has ended"
	if !lk.Valid() {
		state = "the lock is lost, so the command may overlap with the next holder"
	}
	output.Warnf("SIGKILL has had no effect on %s; %s", cmp.Or(listProcesses(processes), "the command"), state)
}

// closeHint returns the advice to pass -o, for a message about background processes. It is empty if the run
// has that flag, or is a container's first process, whose exit ends all the others.
func (r *runner) closeHint() string {
	if r.close || os.Getpid() == 1 {
		return ""
	}
	return "; to leave such processes running without the lock, pass -o"
}

// awaitsWork reports whether background work may outlast the grace time. A container's script
// expects its helpers, such as a proxy, to end with the first process, and so does not stop them.
func (r *runner) awaitsWork() bool { return !r.graceGiven && !r.singleChild && os.Getpid() != 1 }

func listProcesses(all []string) string {
	if more := len(all) - shownProcesses; more > 0 {
		return strings.Join(all[:shownProcesses], ", ") + " and " + output.Count(more, "other")
	}
	return strings.Join(all, ", ")
}

// RaiseInterrupt kills this process with SIGINT, unless that is ignored.
func RaiseInterrupt() {
	if signal.Ignored(os.Interrupt) || os.Getpid() == 1 {
		return
	}
	signal.Reset(os.Interrupt)
	_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
	time.Sleep(time.Second) // another thread may be the one to receive it
}
