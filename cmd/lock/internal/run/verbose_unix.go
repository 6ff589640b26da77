//go:build unix

package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/output"
)

// acquireVerbosely is acquire for --verbose. It names the holder if the run has to
// wait, and reports the time that it took.
//
// Another goroutine prints, because neither a silent server nor a full pipe on
// standard error may block a run that holds the lock.
func (m *mixing) acquireVerbosely(ctx context.Context, l *lock.Locker) (*lock.Lock, error) {
	r, name, began := m.runner, m.name, m.began
	waits, outcome, printed := make(chan struct{}), make(chan string, 1), make(chan struct{})
	lookup, endLookup := context.WithCancel(ctx)
	defer endLookup()
	go func() {
		defer close(printed)
		select {
		case <-waits:
			output.Warnf("waiting for %s%s", output.Quote(name), r.describeHolder(lookup, l, name))
		case <-lookup.Done():
		}
		output.Warnf("%s", <-outcome)
	}()
	noteWait := sync.OnceFunc(func() { close(waits) })
	lk, err := m.acquire(ctx, l.With(lock.WithObserver(func(e lock.Event) {
		if r.explainWait(e, began); e.Kind == lock.Waiting {
			noteWait()
		}
	})))
	if r.noWait || r.nested(name) || !errors.Is(err, lock.ErrHeld) {
		endLookup() // but a wait that has run out, however short, should name the holder
	}
	verb := "acquired"
	if err != nil {
		verb = "gave up on"
	}
	outcome <- fmt.Sprintf("%s %s after %v", verb, output.Quote(name), time.Since(began).Round(time.Millisecond))
	select {
	case <-printed:
	case <-time.After(warningTimeout):
	}
	return lk, err
}

// describeHolder returns the rest of the line "waiting for NAME".
func (r *runner) describeHolder(ctx context.Context, l *lock.Locker, name string) string {
	i, err := l.Inspect(ctx, name)
	switch {
	case ctx.Err() != nil:
		return ""
	case err != nil:
		return fmt.Sprintf(", whose holder is unknown: %v", cmp.Or(errors.Unwrap(err), err))
	}
	subject, holders := "which is", output.OldestFirst(output.Held(output.Leases(i)))
	switch {
	case r.conn.Permits > 1:
		subject = "one of whose permits is"
	case r.conn.Shared && len(i.Readers) > 0:
		subject = "behind a waiting writer; the lock is"
	}
	switch {
	case len(holders) == 0 && i.Kept:
		return fmt.Sprintf(", %s %s", subject, output.Headline(i))
	case len(holders) == 0, holders[0].Owner == lock.ProcessOwner(): // a grace period, or the wait has just ended
		return ""
	}
	text := fmt.Sprintf(", %s held by %s", subject, output.Holder(holders[0]))
	if since := holders[0].Since; !since.IsZero() {
		text += " (for " + output.Age(since) + ")"
	}
	if holders[0].Broken {
		text += ", broken"
	}
	if len(holders) > 1 {
		text += " and " + output.Count(len(holders)-1, "more reader")
	}
	return text
}
