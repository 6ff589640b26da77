//go:build unix

package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/supervise"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/restart"
)

// heldVariable lists the locks of enclosing runs, each after a newline.
const heldVariable = "LOCK_HELD"

func (r *runner) run(ctx context.Context, args []string) error {
	name := args[0]
	argv, err := r.commandLine(args[1:])
	if err != nil {
		return err
	}
	if err := r.resolveFlags(); err != nil {
		return err
	}
	// Logging to a closed pipe must not kill this process. An ignored signal,
	// unlike a handled one, would be inherited by the command.
	supervise.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	if err := r.checkMistakes(name); err != nil {
		return err
	}
	interrupts := make(chan os.Signal, 1) // ctx has only the first signal, which the command may survive
	supervise.Notify(interrupts, os.Interrupt)
	stopReaping := supervise.ReapOrphans()
	defer stopReaping()
	began := time.Now()
	ctx = coordinator.WithWindowStart(ctx, began)
	l, clients, err := r.awaitLocker(ctx, began)
	if err != nil {
		return err
	}
	defer func() { // finish leaving the queue and rolling back
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_ = l.Wait(ctx)
	}()
	m := &mixing{runner: r, client: clients[0], name: name, began: began}
	acquire := m.acquire
	if r.verbose {
		acquire = m.acquireVerbosely
	}
	lk, err := acquire(ctx, l)
	switch {
	case err == nil:
	case ctx.Err() != nil || exit.Status(err) != exit.Held:
		return err
	case r.conflictStatus == 0 && !r.verbose:
		return nil
	default:
		return exit.Errorf(r.conflictStatus, "%v", err)
	}
	m.warn(ctx)
	stopReaping() // the supervisor needs the command's status
	status, leftovers := 0, []string(nil)
	if err = r.refreshLease(ctx, lk, began); err == nil {
		status, leftovers, err = r.runCommand(ctx, lk, argv)
	}
	released := r.release(ctx, l, lk, began)
	if len(leftovers) > 0 { // only now, because the write may block
		output.Warnf("stopped the processes that the command left running: %s%s",
			listProcesses(leftovers), r.closeHint())
	}
	awaitedRelease := released != nil && r.retryWindow() > 0
	switch {
	case err != nil:
		return err
	case errors.Is(released, lock.ErrLost):
		return exit.Errorf(exit.Lost, "%v", released)
	case status == exit.Stopped, (status != 0 || awaitedRelease) && supervise.PressedCtrlC(interrupts):
		return exit.ErrInterrupt
	case status != 0:
		return exit.Errorf(status, "")
	}
	return nil
}

// commandLine returns the program to run and its arguments, given the words after the name.
func (r *runner) commandLine(argv []string) ([]string, error) {
	if len(argv) > 0 && argv[0] == "--" {
		argv = argv[1:]
	}
	switch {
	case r.shell != "" && len(argv) > 0:
		return nil, exit.Usagef("-c takes the whole command in quotes: lock run NAME -c 'echo hello'")
	case r.shell != "":
		return []string{"/bin/sh", "-c", r.shell}, nil
	case len(argv) == 2 && argv[0] == "-c":
		return []string{"/bin/sh", "-c", argv[1]}, nil
	case len(argv) == 0 || argv[0] == "" || strings.HasPrefix(argv[0], "-"):
		return nil, exit.Usagef("expected a name and a command: lock run [OPTION...] NAME -- COMMAND")
	}
	return argv, nil
}

// runLocker returns the Locker for a run that started at began.
func (r *runner) runLocker(clients []redis.UniversalClient, began time.Time) (*lock.Locker, error) {
	if r.gracePeriod > 0 && r.conn.Cluster && !r.conn.HasHashTag() {
		return nil, exit.Usagef("on a cluster, --grace-period needs a hash tag, as in --prefix '{app}:'")
	}
	opts := []lock.Option{
		lock.WithMinHold(r.minHold), lock.WithRetryWindow(r.retryWindow()),
		lock.WithMajority(r.majority), lock.WithReplicas(r.replicas),
		lock.WithObserver(func(e lock.Event) { r.explainWait(e, began) }), lock.WithLogger(output.Logger(r.noWait)),
	}
	if r.gracePeriodGiven { // even zero turns off the pause after a restart
		opts = append(opts, lock.WithGracePeriod(r.gracePeriod))
	}
	if r.fence {
		opts = append(opts, lock.WithClockFencing())
	}
	return r.conn.NewLocker(clients, r.conn.Kind(), opts...)
}

// explainWait warns of a wait that the user may not expect.
func (r *runner) explainWait(e lock.Event, began time.Time) {
	switch {
	case errors.Is(e.Err, restart.ErrRestarted) && r.wait > 0 && e.At.Add(e.Left).Sub(began) > r.wait:
		// The run will give up, and its error says the same.
	case e.Kind == lock.GracePeriod && !r.noWait && !r.nested(e.Name):
		output.Warnf("waiting: %s", output.WithAdvice(e.Err))
	}
}

// acquireOwn acquires the kind of lock that the flags select.
func (r *runner) acquireOwn(ctx context.Context, l *lock.Locker, name string, began time.Time) (*lock.Lock, error) {
	if r.wait > 0 { // WithMaxWait counts from the end of the window
		l = l.With(lock.WithMaxWait(max(r.wait-max(time.Since(began), r.retryWindow()), time.Millisecond)))
	}
	nested := r.nested(name)
	if !nested && !r.noWait {
		return l.Acquire(ctx, name)
	}
	lk, err := l.TryAcquire(ctx, name)
	if nested && errors.Is(err, lock.ErrHeld) {
		err = explainDeadlock(err)
	}
	return lk, err
}

func explainDeadlock(held error) error {
	return fmt.Errorf("%w: an enclosing lock run appears to hold it, so waiting would deadlock; "+
		"if that run has ended or uses another server, unset %s", held, heldVariable)
}

// nested reports whether an enclosing run appears to hold the lock, or its rival.
func (r *runner) nested(name string) bool {
	held := strings.Split(os.Getenv(heldVariable), "\n")
	rival, ok := rivals[r.conn.Kind()]
	return slices.Contains(held, r.heldID(r.conn.Kind(), name)) || (ok && slices.Contains(held, r.heldID(rival, name)))
}

// heldID identifies a lock in heldVariable. Readers and writers have the same ID:
// a nested reader would also deadlock, behind a writer that waits for the outer one.
func (r *runner) heldID(k connect.Kind, name string) string {
	return r.conn.Prefix + connect.Kinds[k].Namespace + name
}

// environment returns the command's environment.
func (r *runner) environment(lk *lock.Lock) []string {
	env := append(os.Environ(), "LOCK_NAME="+lk.Name(), "LOCK_OWNER="+lock.ProcessOwner(),
		heldVariable+"="+os.Getenv(heldVariable)+"\n"+r.heldID(r.conn.Kind(), lk.Name()))
	if lk.Fence() != 0 {
		env = append(env, fmt.Sprint("LOCK_FENCE=", lk.Fence()))
	}
	return env
}
