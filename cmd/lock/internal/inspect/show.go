package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock"
)

func show(ctx context.Context, o *options) error {
	in, err := newInspector(ctx, o)
	if err != nil {
		return err
	}
	e, err := in.resolve(ctx, o.args[0])
	if err != nil {
		return err
	}
	if o.json {
		return printJSON(e.json())
	}
	period := o.checkPeriod(ctx, in.client)
	_, err = fmt.Print(describe(e, hintUnlessExplained(period)), describePeriod(period, !e.inUse()), breakAdvice(e))
	return err
}

// resolve returns what a typed name refers to, and prints any alternatives.
func (in *inspector) resolve(ctx context.Context, name string) (entry, error) {
	entries, err := in.lookup(ctx, name)
	switch {
	case err != nil:
		return entry{}, err
	case len(entries) > 1:
		for _, e := range entries[1:] {
			warnf("a %v has the same name; select it with %s", e.kind, kinds[e.kind].flag)
		}
	case !entries[0].inUse():
		in.suggest(ctx, name)
		if strings.Contains(name, "*") {
			warnf("the name was taken literally; lock ls accepts patterns")
		}
	}
	return entries[0], nil
}

// freeHint follows an empty list, and the report of a free lock unless break
// has just freed it.
const freeHint = " If you expected a holder, check the URL and its database, the prefix and --keys."

// breakAdvice explains the kinds of break if e has a holder that is not broken.
// Redis records neither a holder's TTL nor whether it renews, and a renewal never
// shortens a key, so nothing here shows that a holder is dead.
func breakAdvice(e entry) string {
	if !slices.ContainsFunc(e.leases(), func(i lock.Info) bool { return state(i) == "held" && i.Remaining >= 0 }) {
		return ""
	}
	return `
A time left that only falls does not show that the holder is dead. It also falls
while it exceeds the holder's TTL, as at the start of a scheduled job or after
an extension, and for a live claim, which is a lock that nothing renews.
"lock break" keeps the name locked until it is released or expires, and does not
stop a claim's work. "lock break --now" frees the name at once, so a live holder
would overlap with the next one.
`
}

// describe returns the text of show. ifFree ends the first line for a free lock.
func describe(e entry, ifFree string) string {
	w, name := new(strings.Builder), quote(e.Name)
	switch {
	case !e.inUse():
		fmt.Fprintf(w, "%s is free.%s\n", name, ifFree)
	case e.permits > 0:
		fmt.Fprintf(w, "%s is a semaphore with %d of %d permits in use:\n", name, len(e.holders), e.permits)
		for _, h := range e.holders {
			fmt.Fprintf(w, "  %s\n", describeLease(h))
		}
	case len(e.Readers) > 0:
		fmt.Fprintf(w, "%s is a read-write lock with %s:\n", name, countReaders(e.Readers))
		w.WriteString(describeReaders(e.Readers))
	default:
		if e.kind == readWriteKind {
			fmt.Fprintf(w, "%s is a read-write lock with a writer.\n", name)
			name = "It"
		}
		fmt.Fprintf(w, "%s is %s.\n", name, headline(e.Info))
		if !e.Since.IsZero() {
			fmt.Fprintf(w, "It was acquired %s ago, at %s.\n", age(e.Since), e.Since.Format(time.DateTime))
		}
		fmt.Fprintf(w, "It %s.\n", expiry(e.Info))
	}
	if e.Fence != 0 {
		fmt.Fprintf(w, "The last fence is %d.\n", e.Fence)
	}
	if e.Waiting > 0 {
		fmt.Fprintf(w, "%s waiting (a Locker counts once, however many of its calls wait):\n",
			count(e.Waiting, "Locker"))
	}
	for _, waiter := range e.Waiters {
		fmt.Fprintf(w, "  %s for %s", cmp.Or(quote(waiter.Owner), "an unnamed owner"), age(waiter.Since))
		if e.kind == readWriteKind {
			w.WriteString(", to " + side(waiter.Reads))
		}
		w.WriteString("\n")
	}
	for n, node := range e.Nodes {
		fmt.Fprintf(w, "  node %d: %s\n", n, describeLease(node))
	}
	return w.String()
}

// describeLease describes a permit, a reader or a Redlock's node in one line.
func describeLease(i lock.Info) string {
	switch {
	case i.Err != nil:
		return redact(escape(i.Err.Error()))
	case i.Held || i.Kept:
		return headline(i) + "; " + expiry(i)
	default:
		return "free"
	}
}
