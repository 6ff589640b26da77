package inspect

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
)

func (in *inspector) show(ctx context.Context, args []string) error {
	if err := in.open(ctx); err != nil {
		return err
	}
	e, err := in.resolve(ctx, args[0])
	if err != nil {
		return err
	}
	if in.out.JSON {
		return output.PrintJSON(e.json())
	}
	period := serverinfo.CheckPeriod(ctx, in.client, in.conn)
	_, err = fmt.Print(describe(e, period.HintUnlessExplained(freeHint)), period.Describe(!e.inUse()), breakAdvice(e))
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
			output.Warnf("a %v has the same name; select it with %s", e.kind, connect.Kinds[e.kind].Flag)
		}
	case !entries[0].inUse():
		in.suggest(ctx, name)
		if strings.Contains(name, "*") {
			output.Warnf("the name was taken literally; lock ls accepts patterns")
		}
	}
	return entries[0], nil
}

// suggest prints what the user may have meant by a name that is not in use.
func (in *inspector) suggest(ctx context.Context, name string) {
	inUse := func(l *lock.Locker, name string) bool {
		i, err := l.Inspect(ctx, name)
		return err == nil && entry{Info: i}.inUse()
	}
	firstInUse := func(name string) int { // a kind, or -1
		return slices.IndexFunc(in.lockers, func(l *lock.Locker) bool { return inUse(l, name) })
	}
	locks, other := in.lockers[connect.Plain], -1
	if in.conn.Kind() != connect.Plain {
		other = firstInUse(name)
	}
	prefix, rest, keyLike := strings.Cut(name, "lock:")
	prefix = strings.TrimSuffix(prefix, connect.Kinds[connect.Semaphore].Namespace)
	prefix = strings.TrimSuffix(prefix, connect.Kinds[connect.ReadWrite].Namespace)
	isKey := inUse(locks.With(connect.NamesAreKeys), name)
	switch trimmed := connect.TrimInvisible(name); {
	case other >= 0:
		output.Warnf("a %v has that name; omit %s", connect.Kind(other), connect.Kinds[in.conn.Kind()].Flag)
	case in.conn.Keys && inUse(locks.With(lock.WithKey(nil)), name):
		output.Warnf("%s is a name, not a key; omit --keys", output.Quote(name))
	case keyLike && !in.conn.Keys && prefix == in.conn.Prefix && (isKey || firstInUse(rest) >= 0):
		output.Warnf("%s is a key, not a name; did you mean %s?", output.Quote(name), output.Quote(rest))
	case keyLike && isKey:
		output.Warnf("%s is a key, not a name; did you mean --prefix %q %s?",
			output.Quote(name), prefix, output.Quote(rest))
	case isKey:
		output.Warnf("a key named %s exists; if it is the lock, pass --keys", output.Quote(name))
	case trimmed != name && inUse(locks, trimmed):
		output.Warnf("did you mean %s, without the white space?", output.Quote(trimmed))
	case connect.LooksLikeURL(name):
		output.Warnf("%s is taken as a lock's name; to select a server, use --url", output.Quote(name))
	default:
		in.out.WarnUnlessVerbatim(connect.NameMistakes(name)...)
	}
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
	w, name := new(strings.Builder), output.Quote(e.Name)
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
		if e.kind == connect.ReadWrite {
			fmt.Fprintf(w, "%s is a read-write lock with a writer.\n", name)
			name = "It"
		}
		fmt.Fprintf(w, "%s is %s.\n", name, output.Headline(e.Info))
		if !e.Since.IsZero() {
			fmt.Fprintf(w, "It was acquired %s ago, at %s.\n", output.Age(e.Since), e.Since.Format(time.DateTime))
		}
		fmt.Fprintf(w, "It %s.\n", expiry(e.Info))
	}
	if e.Fence != 0 {
		fmt.Fprintf(w, "The last fence is %d.\n", e.Fence)
	}
	if e.Waiting > 0 {
		fmt.Fprintf(w, "%s waiting (a Locker counts once, however many of its calls wait):\n",
			output.Count(e.Waiting, "Locker"))
	}
	for _, waiter := range e.Waiters {
		fmt.Fprintf(w, "  %s for %s", cmp.Or(output.Quote(waiter.Owner), "an unnamed owner"), output.Age(waiter.Since))
		if e.kind == connect.ReadWrite {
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
		return output.Redact(output.Escape(i.Err.Error()))
	case i.Held || i.Kept:
		return output.Headline(i) + "; " + expiry(i)
	default:
		return "free"
	}
}
