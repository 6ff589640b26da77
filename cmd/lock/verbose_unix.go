//go:build unix

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/lock/lock"
)

// acquireVerbosely is acquire for --verbose. It names the holder if the run has to
// wait, and reports the time since began.
//
// Another goroutine prints, because neither a silent server nor a full pipe on
// standard error may block a run that holds the lock.
func (o *options) acquireVerbosely(
	ctx context.Context, l *lock.Locker, name string, began time.Time,
) (*lock.Lock, error) {
	waits, outcome, printed := make(chan struct{}), make(chan string, 1), make(chan struct{})
	acquiring, endAcquiring := context.WithCancel(ctx)
	go func() {
		defer close(printed)
		select {
		case <-waits:
			warnf("waiting for %s%s", quote(name), o.describeHolder(acquiring, l, name))
		case <-acquiring.Done():
		}
		warnf("%s", <-outcome)
	}()
	lk, err := o.acquire(ctx, l.With(lock.WithObserver(func(e lock.Event) {
		if o.explainWait(e); e.Kind == lock.Waiting {
			close(waits)
		}
	})), name)
	endAcquiring()
	verb := "acquired"
	if err != nil {
		verb = "gave up on"
	}
	outcome <- fmt.Sprintf("%s %s after %v", verb, quote(name), time.Since(began).Round(time.Millisecond))
	select {
	case <-printed:
	case <-time.After(warningTimeout):
	}
	return lk, err
}

// describeHolder returns the rest of the line "waiting for NAME".
func (o *options) describeHolder(ctx context.Context, l *lock.Locker, name string) string {
	i, err := l.Inspect(ctx, name)
	switch {
	case ctx.Err() != nil:
		return ""
	case err != nil:
		return fmt.Sprintf(", whose holder is unknown: %v", err)
	case len(i.Readers) > 1:
		return fmt.Sprintf(", which has %s; the oldest is %s", countReaders(i.Readers), holder(oldestFirst(i.Readers)[0]))
	case len(i.Readers) == 1:
		i = i.Readers[0]
	}
	if !i.Held && !i.Kept || i.Owner == lock.ProcessOwner() { // as in a grace period, or after the wait
		return ""
	}
	text := ", which is " + headline(i)
	if o.permits > 1 {
		text = ", one of whose permits is " + headline(i)
	}
	if i.Held && !i.Since.IsZero() {
		text += fmt.Sprintf("; acquired %s ago", age(i.Since))
	}
	return text
}
