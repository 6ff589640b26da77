package inspect

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/supervise"
)

var errNotBroken = exit.Errorf(exit.Failure, "nothing was broken")

func (in *inspector) breakLock(ctx context.Context, args []string) error {
	if err := in.open(ctx, lock.WithOwner(operator())); err != nil {
		return err
	}
	e, err := in.resolve(ctx, args[0])
	if err != nil {
		return err
	}
	fmt.Print(describe(e, freeHint), breakAdvice(e))
	target, err := breakTarget(e, in.now)
	if err != nil {
		return err
	}
	if !in.yes {
		if err := confirmBreak(ctx, e, target, in.now); err != nil {
			return err
		}
		if e, err = in.recheck(ctx, e, target); err != nil {
			return err
		}
	}
	l := in.lockers[e.kind]
	if in.now {
		err = l.BreakNow(ctx, e.Name)
	} else {
		err = l.Break(ctx, e.Name, in.reason)
	}
	if errors.Is(err, lock.ErrNotHeld) {
		return errNotBroken
	} else if err != nil {
		return err
	}
	if e.kind == connect.ReadWrite {
		fmt.Printf("Revoked %s.\n", output.Count(len(e.leases()), "holder"))
	}
	after, err := in.lookup(ctx, e.Name)
	if err == nil {
		fmt.Print(describe(after[0], ""))
	}
	return err
}

// operator names the person who breaks a lock.
func operator() string {
	host, _ := os.Hostname()
	return cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), os.Getenv("USERNAME"), "unknown") + "@" + host
}

// breakTarget returns the lease that Break or BreakNow would end.
func breakTarget(e entry, now bool) (lock.Info, error) {
	switch {
	case !e.inUse():
		return e.Info, errNotBroken
	case !now && e.Held && e.Remaining < 0:
		return e.Info, exit.Errorf(exit.Unreachable,
			"the key never expires, so it may be other data; if it is a lock, stop its holder, then use --now")
	case !now || len(e.holders) <= 1:
		return e.Info, nil
	}
	for _, wanted := range []string{"broken", "kept"} {
		for _, h := range e.holders {
			if state(h) == wanted {
				return h, nil
			}
		}
	}
	return e.Info, exit.Usagef("--now could evict a live holder: break a permit without --now first")
}

// confirmBreak asks the user, and returns an error unless the answer is yes.
func confirmBreak(ctx context.Context, e entry, target lock.Info, now bool) error {
	switch {
	case !supervise.IsTerminal(os.Stdin):
		return exit.Usagef("standard input is not a terminal: pass --yes to confirm")
	case len(e.Readers) > 1 && now:
		fmt.Printf("Any reader that is still running will overlap with the next writer. Free all %d? [y/N] ",
			len(e.Readers))
	case len(e.Readers) > 1:
		fmt.Printf("Break all %d readers? [y/N] ", len(e.Readers))
	case now && target.Held:
		fmt.Printf("If %s is still running, it will overlap with the next holder. Free it? [y/N] ",
			output.Holder(target))
	case e.permits > 0:
		fmt.Printf("Break the permit %s? [y/N] ", output.Headline(target))
	default:
		fmt.Print("Break it? [y/N] ")
	}
	answers := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case answer := <-answers:
		if answer != "y" && answer != "yes" {
			return errNotBroken
		}
	}
	return nil
}

// recheck returns the current state of a lock, or an error if breaking it would
// end a lease that the user has not confirmed. Readers may have left meanwhile.
func (in *inspector) recheck(ctx context.Context, e entry, target lock.Info) (entry, error) {
	entries, err := in.lookup(ctx, e.Name)
	if err != nil {
		return e, err
	}
	current := entries[0]
	if !current.inUse() {
		return e, exit.Errorf(exit.Held, "the lock has become free; nothing was broken")
	}
	confirmed := map[string]bool{target.Token: true}
	for _, r := range e.Readers {
		confirmed[r.Token] = true
	}
	isNew := func(i lock.Info) bool { return !confirmed[i.Token] }
	next, err := breakTarget(current, in.now)
	if err != nil || current.kind != e.kind || isNew(next) || slices.ContainsFunc(current.Readers, isNew) {
		return e, exit.Errorf(exit.Held, "the holder has changed; nothing was broken")
	}
	return current, nil
}
