package inspect

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/supervise"
)

// snapshot holds the entries in use, by name and kind.
type snapshot map[string]entry

func (in *inspector) watch(ctx context.Context, args []string) error {
	if in.every == 0 {
		return exit.Usagef("--every must be positive")
	}
	defer supervise.ReapOrphans()()
	if err := in.open(ctx); err != nil {
		return err
	}
	pattern := patternOf(args)
	var before snapshot
	for {
		began, now := time.Now(), snapshot{}
		err := in.each(ctx, pattern, func(e entry) error {
			now[fmt.Sprint(e.Name, " ", int(e.kind))] = e
			return nil
		})
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		interval := in.every
		if _, literal := literalName(pattern); !literal && !in.everyGiven {
			interval = max(interval, 10*time.Since(began)) // limit the load of scanning
		}
		if before == nil && len(now) == 0 && pattern != "" {
			in.suggest(ctx, pattern)
		}
		if err := printChanges(before, now, in.out.JSON); err != nil {
			return err
		}
		before = now
		select {
		case <-time.After(interval - time.Since(began)):
		case <-ctx.Done():
			return nil
		}
	}
}

func printChanges(before, now snapshot, asJSON bool) (err error) {
	all := snapshot{}
	for id, e := range before {
		all[id] = entry{Name: e.Name, kind: e.kind, permits: e.permits} // free, unless in now
	}
	maps.Copy(all, now)
	for _, id := range slices.Sorted(maps.Keys(all)) {
		switch e := all[id]; {
		case sameHolders(before[id], e) && before[id].Waiting == e.Waiting:
		case asJSON:
			err = output.PrintJSON(e.json())
		default:
			text := change(e)
			if hasNewLease(before[id], e) {
				text += " (new lease)"
			}
			_, err = fmt.Printf("%s  %s  %s\n", time.Now().Format(time.TimeOnly), output.Quote(e.Name), text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasNewLease reports whether a name that was already in use has gained a lease.
// Without owners, nothing else in the output distinguishes a busy name from a stuck one.
func hasNewLease(before, now entry) bool {
	known := map[string]bool{}
	for _, i := range before.leases() {
		known[i.Token] = true
	}
	return before.inUse() && slices.ContainsFunc(now.leases(), func(i lock.Info) bool {
		return i.Held && !known[i.Token]
	})
}

// sameHolders reports whether a and b have the same leases in the same states.
func sameHolders(a, b entry) bool {
	states := func(e entry) map[string]string {
		m := map[string]string{}
		for _, i := range e.leases() {
			m[i.Token] = state(i)
		}
		return m
	}
	return a.permits == b.permits && maps.Equal(states(a), states(b))
}

func change(e entry) string {
	var parts []string
	if e.permits > 0 {
		parts = append(parts, fmt.Sprintf("%d of %d permits", len(e.holders), e.permits))
	}
	leases := e.leases()
	switch {
	case e.kind != connect.ReadWrite:
	case len(e.Readers) > 0:
		parts, leases = append(parts, "read-write lock with "+countReaders(e.Readers)), nil
	case e.inUse():
		parts = append(parts, "read-write lock with a writer")
	default:
		parts = append(parts, "read-write lock")
	}
	for _, i := range leases {
		if i.Kept {
			parts = append(parts, describeLease(i))
		} else {
			parts = append(parts, output.Headline(i))
		}
	}
	if e.Waiting > 0 {
		parts = append(parts, output.Count(e.Waiting, "Locker")+" waiting")
	}
	return strings.Join(parts, ", ")
}
