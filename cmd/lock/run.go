package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/lock/lock"
)

// Variables of the command's environment.
const (
	nameVariable  = "LOCK_NAME"
	fenceVariable = "LOCK_FENCE"
	ownerVariable = "LOCK_OWNER"
	outerVariable = "LOCK_HELD" // all names that are held around the command, each behind a line break
)

func runCommand() *cli.Command {
	one := 1
	return &cli.Command{
		Name: "run", Usage: "run a command while holding a lock", ArgsUsage: "NAME [--] COMMAND [ARGUMENT...]", StopOnNthArg: &one,
		Description: "Options go before the name. The command gets LOCK_NAME, LOCK_OWNER and, with --fence, LOCK_FENCE. Signals are forwarded to its process group. Before the lease expires it gets\n" +
			"SIGTERM, then SIGKILL after the grace time. Its process group is killed when it exits, and it cannot be\n" +
			"suspended. If lock run itself is killed, Linux kills the command but not its children.",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "wait", Usage: "how long to wait for the lock or for an unreachable Redis", DefaultText: "no limit"},
			&cli.BoolFlag{Name: "no-wait", Aliases: []string{"n"}, Usage: "fail immediately if the lock is held"},
			&cli.DurationFlag{Name: "ttl", Value: 10 * time.Second, Usage: "how long the lock outlives a crash"},
			&cli.DurationFlag{Name: "max-hold", Usage: "stop the command after this time", DefaultText: "never"},
			&cli.DurationFlag{Name: "min-hold", Usage: "keep the lock this long even if the command exits sooner", DefaultText: "none"},
			&cli.DurationFlag{Name: "grace", Usage: "time from SIGTERM to SIGKILL, at most half the TTL", DefaultText: "a quarter of the TTL"},
			&cli.BoolFlag{Name: "fence", Usage: "set LOCK_FENCE to a number that increases with each run"},
			&cli.IntFlag{Name: "conflict-exit-code", Aliases: []string{"E"}, Value: exitHeld, Usage: "exit status if the lock is held; 0 also suppresses the message"},
			&cli.StringFlag{Name: "shell", Aliases: []string{"c"}, Usage: "run this command line with /bin/sh"},
		},
		Action: runAction,
	}
}

func runAction(ctx context.Context, cmd *cli.Command) error {
	name, args := cmd.Args().First(), cmd.Args().Tail()
	if len(args) > 0 && args[0] == "--" {
		args = args[1:]
	}
	switch line := cmd.String("shell"); {
	case line != "" && len(args) == 0:
		args = []string{"/bin/sh", "-c", line}
	case line == "" && len(args) == 2 && args[0] == "-c": // as flock has it
		args = []string{"/bin/sh", "-c", args[1]}
	}
	ttl, grace := cmd.Duration("ttl"), cmd.Duration("grace")
	if !cmd.IsSet("grace") {
		grace = ttl / 4
	}
	switch {
	case name == "" || len(args) == 0:
		return cli.Exit("run takes a name and a command: lock run nightly -- ./billing", exitUsage)
	case grace < 0 || grace > ttl/2:
		return cli.Exit("--grace must be at most half of --ttl", exitUsage)
	}
	outer := slices.Contains(strings.Split(os.Getenv(outerVariable), "\n"), cmd.String("prefix")+name)
	opts := []lock.Option{lock.WithTTL(ttl), lock.WithMaxWait(cmd.Duration("wait")), lock.WithMinHold(cmd.Duration("min-hold"))}
	if cmd.Bool("fence") {
		opts = append(opts, lock.WithClockFencing())
	}
	l, _, err := connect(cmd, opts...)
	if err != nil {
		return err
	}
	defer func() { // nothing is left in line, nor a lock that nobody knows of
		end, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_ = l.Wait(end)
	}()
	take := l.Acquire
	if outer || cmd.Bool("no-wait") {
		take = l.TryAcquire
	}
	lk, err := take(ctx, name)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return cli.Exit("interrupted while waiting for the lock", exitStopped)
	case errors.Is(err, lock.ErrHeld) && cmd.Int("conflict-exit-code") == 0:
		return nil
	case errors.Is(err, lock.ErrHeld) && outer:
		return cli.Exit(fmt.Sprintf("%v: an enclosing lock run appears to hold it, so waiting would deadlock", err), cmd.Int("conflict-exit-code"))
	case errors.Is(err, lock.ErrHeld):
		return cli.Exit(err.Error(), cmd.Int("conflict-exit-code"))
	default:
		return err
	}
	if time.Until(lk.Deadline()) < ttl-ttl/10 { // a release has given it for a short time at first
		err = lk.Extend(ctx, ttl)
	}
	status := exitUnreachable
	if err == nil {
		status, err = hold(ctx, lk, cmd.String("prefix"), args, grace, cmd.Duration("max-hold"))
	}
	released := lk.Release(context.Background())
	switch {
	case err != nil:
		return cli.Exit(err.Error(), status)
	case errors.Is(released, lock.ErrLost):
		return released
	case status == 128+int(syscall.SIGINT): // so that a script's loop ends, too
		signal.Reset(os.Interrupt)
		_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
		time.Sleep(time.Second)
		return cli.Exit("", status)
	case status != 0:
		return cli.Exit("", status)
	}
	return nil
}

// hold runs the command under the lock, and returns its exit status, as a shell would.
func hold(ctx context.Context, lk *lock.Lock, prefix string, args []string, grace, most time.Duration) (status int, err error) {
	c := exec.Command(args[0], args[1:]...)
	c.Stdin, c.Stdout, c.Stderr = os.Stdin, os.Stdout, os.Stderr
	c.Env = append(os.Environ(), nameVariable+"="+lk.Name(), ownerVariable+"="+lock.ProcessOwner(), outerVariable+"="+os.Getenv(outerVariable)+"\n"+prefix+lk.Name())
	if lk.Fence() != 0 {
		c.Env = append(c.Env, fmt.Sprintf("%s=%d", fenceVariable, lk.Fence()))
	}
	signals := make(chan os.Signal, 16)
	for _, s := range passedOn {
		if !signal.Ignored(s) { // as nohup has it
			signal.Notify(signals, s)
		}
	}
	defer signal.Stop(signals)
	if ctx.Err() != nil { // one came before that
		return exitStopped, errors.New("interrupted before the command started")
	}
	group, giveBack, err := start(c)
	defer giveBack()
	if err != nil {
		if errors.Is(err, os.ErrPermission) {
			return 126, err
		}
		return 127, err
	}
	ended := make(chan error, 1)
	go func() { ended <- c.Wait() }()
	send := func(s syscall.Signal) { _ = syscall.Kill(group, s) }
	began := time.Now()
	told := guard(lk, grace, most, ended, signals, send)
	if group < 0 {
		send(syscall.SIGKILL) // what the command has left behind is not covered by the lock
	}
	if told {
		if cause := context.Cause(lk.Context()); cause != nil {
			return exitLost, fmt.Errorf("command stopped: %w", cause)
		}
		if most > 0 && time.Since(began) >= most {
			return exitLost, errors.New("command stopped: --max-hold exceeded")
		}
		return exitLost, errors.New("command stopped: the lock could not be renewed in time")
	}
	if w, ok := c.ProcessState.Sys().(syscall.WaitStatus); ok && w.Signaled() {
		return 128 + int(w.Signal()), nil
	}
	return c.ProcessState.ExitCode(), nil
}

// passedOn are the signals that the command gets too, and those that must not stop this process.
var passedOn = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
	syscall.SIGCHLD, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU,
}

// guard waits for the end of a command, and passes signals on to it. If the lease gets as short as the grace time, or the lock is lost, the
// command is told to end, and is dead before the deadline. It returns whether that was so.
func guard(lk *lock.Lock, grace, most time.Duration, ended <-chan error, signals <-chan os.Signal, send func(syscall.Signal)) (told bool) {
	lost := lk.Context().Done()
	var over <-chan time.Time // nil: never
	if most > 0 {
		over = time.After(most)
	}
	check := time.NewTimer(time.Until(lk.Deadline()) - grace)
	defer check.Stop()
	for {
		select {
		case <-ended:
			return told
		case s := <-signals:
			switch s {
			case syscall.SIGCHLD, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU:
				send(syscall.SIGCONT) // a command that is suspended would hold up others, and one without a lock must not run
			default:
				send(s.(syscall.Signal))
			}
			continue
		case <-lost:
			lost = nil
		case <-over:
			over = nil
		case <-check.C:
			if told {
				send(syscall.SIGKILL)
				continue
			}
			if left := time.Until(lk.Deadline()) - grace; left > 0 && lost != nil { // it was renewed
				check.Reset(left)
				continue
			}
		}
		if !told {
			told = true
			send(syscall.SIGTERM)
			check.Reset(min(grace, time.Until(lk.Deadline())) - grace/10)
		}
	}
}
