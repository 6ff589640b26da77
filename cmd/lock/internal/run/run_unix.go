//go:build unix

package main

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
	"github.com/lock/lock/cmd/lock/internal/supervise"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/restart"
)

// heldVariable lists the locks of enclosing runs, each after a newline.
const heldVariable = "LOCK_HELD"

// minGracePeriod is the shortest period that lock.WithGracePeriod accepts.
const minGracePeriod = 10 * time.Millisecond

func run(ctx context.Context, o *options) error {
	name := o.args[0]
	argv, err := o.commandLine()
	if err != nil {
		return err
	}
	if err := o.resolveRunFlags(); err != nil {
		return err
	}
	// Logging to a closed pipe must not kill this process. An ignored signal,
	// unlike a handled one, would be inherited by the command.
	supervise.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	if err := o.checkRunMistakes(); err != nil {
		return err
	}
	interrupts := make(chan os.Signal, 1) // ctx has only the first signal, which the command may survive
	supervise.Notify(interrupts, os.Interrupt)
	stopReaping := supervise.ReapOrphans()
	defer stopReaping()
	began := time.Now()
	ctx = coordinator.WithWindowStart(ctx, began)
	l, clients, err := o.awaitLocker(ctx, began)
	if err != nil {
		return err
	}
	defer func() { // finish leaving the queue and rolling back
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_ = l.Wait(ctx)
	}()
	m := &mixing{options: o, client: clients[0], name: name, began: began}
	acquire := m.acquire
	if o.verbose {
		acquire = m.acquireVerbosely
	}
	lk, err := acquire(ctx, l)
	switch {
	case err == nil:
	case ctx.Err() != nil || exitStatus(err) != exitHeld:
		return err
	case o.conflictStatus == 0 && !o.verbose:
		return nil
	default:
		return exitf(o.conflictStatus, "%v", err)
	}
	m.warn(ctx)
	stopReaping() // the supervisor needs the command's status
	status, leftovers := 0, []string(nil)
	if err = o.refreshLease(ctx, lk, began); err == nil {
		status, leftovers, err = o.runCommand(ctx, lk, argv)
	}
	released := o.release(ctx, l, lk, began)
	if len(leftovers) > 0 { // only now, because the write may block
		warnf("stopped the processes that the command left running: %s%s", listProcesses(leftovers), o.closeHint())
	}
	awaitedRelease := released != nil && o.retryWindow() > 0
	switch {
	case err != nil:
		return err
	case errors.Is(released, lock.ErrLost):
		return exitf(exitLost, "%v", released)
	case status == exitStopped, (status != 0 || awaitedRelease) && supervise.PressedCtrlC(interrupts):
		return errInterrupt
	case status != 0:
		return exitf(status, "")
	}
	return nil
}

// resolveRunFlags checks the flags that depend on each other. It reduces o.ttl
// to the TTL that the lease will have, and derives the default of --grace.
func (o *options) resolveRunFlags() error {
	o.noWait = o.noWait || (o.given["wait"] && o.wait == 0)
	switch {
	case o.majority == 0:
	case len(o.urls) > 1:
		return usagef("a Redlock does not support --majority, which counts a primary and its replicas: pass one --url")
	case o.gracePeriod == 0:
		return usagef("--majority needs a grace period: add --grace-period %v", o.ttl)
	}
	if len(o.urls) > 1 && (o.gracePeriod > 0 || o.replicas > 0) {
		return usagef("a Redlock supports neither --replicas nor a --grace-period above 0: pass one --url")
	}
	if o.shared && o.fence {
		return usagef("a reader (--shared) has no fence: omit --fence, or use --exclusive to write")
	}
	switch period := o.gracePeriod.Truncate(time.Millisecond); { // as the library does
	case o.gracePeriod == 0:
	case period < minGracePeriod:
		return usagef("--grace-period must be 0 (never pause) or at least %v", minGracePeriod)
	case o.grace > period/2:
		return usagef("--grace must be at most half of the TTL, which --grace-period caps at %v", period)
	default:
		o.ttl = min(o.ttl, period)
	}
	if !o.given["grace"] {
		o.grace = o.ttl / 4
	}
	if o.grace > o.ttl/2 {
		return usagef("--grace must be at most half of --ttl: add --ttl %v, or did you mean --grace-period?", 2*o.grace)
	}
	return nil
}

// commandLine returns the program to run and its arguments.
func (o *options) commandLine() ([]string, error) {
	argv := o.args[1:]
	if len(argv) > 0 && argv[0] == "--" {
		argv = argv[1:]
	}
	switch {
	case o.shell != "" && len(argv) > 0:
		return nil, usagef("-c takes the whole command in quotes: lock run NAME -c 'echo hello'")
	case o.shell != "":
		return []string{"/bin/sh", "-c", o.shell}, nil
	case len(argv) == 2 && argv[0] == "-c":
		return []string{"/bin/sh", "-c", argv[1]}, nil
	case len(argv) == 0 || argv[0] == "" || strings.HasPrefix(argv[0], "-"):
		return nil, usagef("expected a name and a command: lock run [OPTION...] NAME -- COMMAND")
	}
	return argv, nil
}

// runLocker returns the Locker for a run that started at began.
func (o *options) runLocker(clients []redis.UniversalClient, began time.Time) (*lock.Locker, error) {
	if o.gracePeriod > 0 && o.cluster && !hasHashTag(o.prefix) {
		return nil, usagef("on a cluster, --grace-period needs a hash tag, as in --prefix '{app}:'")
	}
	opts := []lock.Option{
		lock.WithMinHold(o.minHold), lock.WithRetryWindow(o.retryWindow()),
		lock.WithMajority(o.majority), lock.WithReplicas(o.replicas),
		lock.WithObserver(func(e lock.Event) { o.explainWait(e, began) }),
	}
	if o.given["grace-period"] { // even zero turns off the pause after a restart
		opts = append(opts, lock.WithGracePeriod(o.gracePeriod))
	}
	if o.fence {
		opts = append(opts, lock.WithClockFencing())
	}
	return o.newLocker(clients, o.kind(), opts...)
}

// explainWait warns of a wait that the user may not expect.
func (o *options) explainWait(e lock.Event, began time.Time) {
	switch {
	case errors.Is(e.Err, restart.ErrRestarted) && o.wait > 0 && e.At.Add(e.Left).Sub(began) > o.wait:
		// The run will give up, and its error says the same.
	case e.Kind == lock.GracePeriod && !o.noWait && !o.nested(e.Name):
		warnf("waiting: %s", withAdvice(e.Err))
	}
}

// acquireOwn acquires the kind of lock that the flags select.
func (o *options) acquireOwn(ctx context.Context, l *lock.Locker, name string, began time.Time) (*lock.Lock, error) {
	if o.wait > 0 { // WithMaxWait counts from the end of the window
		l = l.With(lock.WithMaxWait(max(o.wait-max(time.Since(began), o.retryWindow()), time.Millisecond)))
	}
	nested := o.nested(name)
	if !nested && !o.noWait {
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
func (o *options) nested(name string) bool {
	held := strings.Split(os.Getenv(heldVariable), "\n")
	rival, ok := rivals[o.kind()]
	return slices.Contains(held, o.heldID(o.kind(), name)) || (ok && slices.Contains(held, o.heldID(rival, name)))
}

// heldID identifies a lock in heldVariable. Readers and writers have the same ID:
// a nested reader would also deadlock, behind a writer that waits for the outer one.
func (o *options) heldID(k kind, name string) string { return o.prefix + kinds[k].namespace + name }

// environment returns the command's environment.
func (o *options) environment(lk *lock.Lock) []string {
	env := append(os.Environ(), "LOCK_NAME="+lk.Name(), "LOCK_OWNER="+lock.ProcessOwner(),
		heldVariable+"="+os.Getenv(heldVariable)+"\n"+o.heldID(o.kind(), lk.Name()))
	if lk.Fence() != 0 {
		env = append(env, fmt.Sprint("LOCK_FENCE=", lk.Fence()))
	}
	return env
}
