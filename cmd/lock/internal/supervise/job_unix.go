//go:build unix

package supervise

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

// job is a running command and the processes that it has started.
//
// Where descendants can be tracked, the job stays in this process's group, as
// under flock, so terminals and pipelines need no special care. Otherwise it
// gets a process group of its own, and borrows the terminal.
type job struct {
	env  []string
	pid  int         // zero if the guard died before it reported the ID
	tree processTree // nil if the job is a process group

	guard   *guard        // nil if the command is a child of this process
	reports <-chan report // nil unless the guard runs

	exited        bool // the command itself has exited, with status
	status        syscall.WaitStatus
	guardKilled   bool // which kills the command too
	guardDone     bool // the guard has exited because it had no descendants left
	childless     bool // this process has no children left
	stopped       bool
	needsTerminal bool // it was stopped for using the terminal in the background
}

// processTree tracks the descendants of this process, except for children that
// it inherited through exec, such as the tee of "lock run ... > >(tee log)".
type processTree interface {
	// members returns their IDs, parents first, including zombies.
	members(guard int) []int
	// onlyInherited reports whether children were inherited, and no others
	// remain. If it cannot tell, it returns false.
	onlyInherited(guardDone bool) bool
	// leftovers describes the members that are still in the session of this process or of
	// the command, and their descendants. The daemons are all others but the guard.
	leftovers(command, guard int) (work, daemons []string)
}

// The statuses with which a shell reports that it could not start a command.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// A StartError reports that a command is missing or cannot be executed.
type StartError struct {
	Status  int // as a shell reports it
	Message string
}

func (e *StartError) Error() string { return e.Message }

// newJob returns a job with env that excludes the current children of this process. That
// takes time, so check for an interruption between newJob and start.
func newJob(env []string, processGroup bool) *job {
	j := &job{env: env}
	if !processGroup {
		j.tree = newProcessTree()
	}
	if j.tree != nil {
		j.guard = startGuard(env)
	}
	return j
}

// start starts the command, under the guard if there is one.
func (j *job) start(argv []string) (err error) {
	if j.guard == nil {
		return j.startChild(argv)
	}
	j.pid, j.reports, err = j.guard.start(argv)
	if errors.Is(err, errGuardGone) { // the command may have run, and left processes that must be stopped
		j.noteGuardGone()
		return nil
	}
	return err
}

// startChild starts a command the way a shell does. Any error is a *StartError.
func (j *job) startChild(argv []string) error {
	attr := new(syscall.SysProcAttr)
	runtime.LockOSThread() // the parent-death signal is tied to the thread
	killWithParent(attr)
	if j.tree == nil {
		attr.Setpgid = true
		// In a pipeline, another command may need the terminal.
		attr.Foreground = inForeground() && IsTerminal(os.Stdin) && IsTerminal(os.Stdout)
	}
	start := func(name string, args []string) (*exec.Cmd, error) {
		c := exec.Command(name, args...)
		if errors.Is(c.Err, exec.ErrDot) { // the user's PATH asks for it
			c.Err = nil
		}
		c.Stdin, c.Stdout, c.Stderr, c.Env, c.SysProcAttr = os.Stdin, os.Stdout, os.Stderr, j.env, attr
		return c, c.Start()
	}
	c, err := start(argv[0], argv[1:])
	if errors.Is(err, syscall.ENOEXEC) { // a script without #!
		c, err = start("/bin/sh", append([]string{c.Path}, argv[1:]...))
	}
	if err == nil {
		j.pid = c.Process.Pid
		return nil
	}
	if attr.Foreground {
		setForegroundGroup(syscall.Getpgrp())
	}
	if errors.Is(err, os.ErrPermission) {
		return &StartError{exitNotExecutable, err.Error()}
	}
	if _, missing := os.Stat(c.Path); c.Err == nil && missing == nil && errors.Is(err, os.ErrNotExist) {
		return &StartError{exitNotFound,
			c.Path + " exists, but its interpreter does not; check its #! line, also for a carriage return"}
	}
	return &StartError{exitNotFound, err.Error()}
}

// signal sends signals to all processes of the job. The guard gets only SIGCONT.
func (j *job) signal(signals ...syscall.Signal) {
	targets := []int{-j.pid}
	if j.tree != nil {
		targets = j.tree.members(j.guardPID())
	}
	if i := slices.Index(targets, j.guardPID()); i >= 0 {
		targets = slices.Delete(targets, i, i+1)
		if slices.Contains(signals, syscall.SIGCONT) {
			signalAll([]int{j.guardPID()}, syscall.SIGCONT)
		}
	}
	signalAll(targets, signals...)
}

// signalAll ignores errors: a process that may not be signalled is waited for instead.
func signalAll(pids []int, signals ...syscall.Signal) {
	for _, s := range signals {
		for _, pid := range pids {
			_ = syscall.Kill(pid, s)
		}
	}
}

// kill sends SIGKILL, which was first sent at since, and returns when to repeat it. That
// catches processes forked meanwhile. It backs off in case one cannot be killed, but
// slowly, because each level of hidden processes needs a round of its own.
func (j *job) kill(since time.Time) time.Duration {
	j.signal(syscall.SIGKILL)
	return min(time.Since(since)/8, time.Second)
}

// detach lets the job's processes outlive this one, by ending the guard, which would kill them.
func (j *job) detach() {
	if j.guard != nil {
		_ = j.guard.process.Kill() // both calls fail only if the guard has been reaped
		_, _ = j.guard.process.Wait()
	}
}

// guardPID returns zero if there is no guard.
func (j *job) guardPID() int {
	if j.guard == nil {
		return 0
	}
	return j.guard.process.Pid
}

// leftovers describes the work that the command has left in the background, and its daemons.
func (j *job) leftovers() (work, daemons []string) {
	switch {
	case j.tree != nil:
		return j.tree.leftovers(j.pid, j.guardPID())
	case j.done():
		return nil, nil
	}
	return []string{fmt.Sprint("process group ", j.pid)}, nil
}

// signalCommand sends a signal to the command alone. After its exit, its ID may
// belong to another process.
func (j *job) signalCommand(s syscall.Signal) {
	if !j.exited {
		_ = syscall.Kill(j.pid, s)
	}
}

// wake lets a stopped job act on a signal.
func (j *job) wake() {
	if j.stopped {
		j.signal(syscall.SIGCONT)
	}
}

// reap collects the state changes of all children, including adopted orphans.
func (j *job) reap() {
	j.childless = !reapChildren(func(pid int, status syscall.WaitStatus) {
		if pid == j.pid && j.guard != nil { // it was adopted, so the guard is dead, even if it cannot be reaped yet
			j.guardKilled = true
		}
		j.noteStatus(pid, status)
	})
}

// reapChildren passes on the state changes of all children, and reports whether any remain.
func reapChildren(note func(pid int, status syscall.WaitStatus)) bool {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WUNTRACED, nil)
		switch {
		case err == syscall.EINTR:
		case pid <= 0:
			return err != syscall.ECHILD
		default:
			note(pid, status)
		}
	}
}

func (j *job) noteStatus(pid int, status syscall.WaitStatus) {
	switch {
	case isStop(status):
		j.noteStop(status.StopSignal())
	case pid == j.pid && !j.exited:
		j.exited, j.status = true, status
	case pid == j.guardPID() && status.ExitStatus() == 0:
		j.guardDone = true
	case pid == j.guardPID():
		j.guard, j.guardKilled = nil, true // this process has adopted its children
	}
}

func isStop(status syscall.WaitStatus) bool { return !status.Exited() && !status.Signaled() }

// noteGuardGone notes that no further report will come. Unless the command has exited, the
// guard was killed, which kills the command too.
func (j *job) noteGuardGone() {
	j.guardKilled = j.guardKilled || !j.exited
	j.noteStatus(j.pid, syscall.WaitStatus(syscall.SIGKILL))
	j.reports = nil
}

// ReapOrphans collects children that exit until stop returns. The first process
// of a container adopts every orphan there, even while it has no job.
func ReapOrphans() (stop func()) {
	children, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(children, syscall.SIGCHLD)
	go func() {
		defer signal.Stop(children)
		for {
			new(job).reap()
			select {
			case <-children:
			case <-done:
				return
			}
		}
	}()
	return sync.OnceFunc(func() { done <- struct{}{} })
}

// done reports whether all processes of the job are gone. Call reap first.
func (j *job) done() bool {
	switch {
	case !j.exited:
		return false
	case j.tree == nil:
		return syscall.Kill(-j.pid, 0) == syscall.ESRCH
	default:
		return j.childless || j.tree.onlyInherited(j.guardDone)
	}
}

// sharesGroup reports whether the command is in this process's group. Some
// leave it, such as timeout(1).
func (j *job) sharesGroup() bool {
	group, err := syscall.Getpgid(j.pid)
	return j.tree != nil && (err != nil || group == syscall.Getpgrp())
}

func (j *job) noteStop(s syscall.Signal) {
	j.stopped = true
	j.needsTerminal = j.needsTerminal || s == syscall.SIGTTIN || s == syscall.SIGTTOU
}

// resume continues a stopped job, which would otherwise block all waiters. One
// that needs the terminal stays stopped until it can have it.
func (j *job) resume() {
	if j.needsTerminal {
		if !inForeground() && foregroundGroup() != -1 {
			return
		}
		if j.tree == nil {
			setForegroundGroup(j.pid)
		}
	}
	j.stopped, j.needsTerminal = false, false
	j.signal(syscall.SIGCONT)
	if inForeground() {
		// The terminal has stopped the rest of the pipeline too.
		_ = syscall.Kill(0, syscall.SIGCONT)
	}
}

// returnTerminal takes back a borrowed terminal, and passes on a Ctrl-C that
// the calling script has missed meanwhile.
func (j *job) returnTerminal() {
	if j.pid == 0 || foregroundGroup() != j.pid { // a group outside this PID namespace also has the ID 0
		return
	}
	setForegroundGroup(syscall.Getpgrp())
	if j.exitStatus() == 128+int(syscall.SIGINT) {
		_ = syscall.Kill(0, syscall.SIGINT)
	}
}

// exitStatus returns the command's status as a shell reports it.
func (j *job) exitStatus() int {
	if j.status.Signaled() {
		return 128 + int(j.status.Signal())
	}
	return j.status.ExitStatus()
}
