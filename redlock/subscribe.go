package redlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/borrow"
	"github.com/lock/lock/internal/errwrap"
)

// maxWakeDelay bounds the random delay before a release published by less than
// a quorum wakes the waiter. The delay coalesces the nodes' messages.
const maxWakeDelay = 4 * time.Millisecond

// subscription is one waiter's subscription to releases on all nodes.
type subscription struct {
	q       *quorum
	wake    func(from string)
	cancel  context.CancelFunc
	changed chan struct{} // signalled when a node's Listen returns

	mu    sync.Mutex // guards all below
	stops []func()
	errs  []error
	ended bool

	pending bool   // a release was received
	woken   bool   // wake was called for it
	nodes   set    // the nodes that published it
	from    string // the releaser; empty if the nodes disagree
}

// Listen subscribes on all nodes. It returns once a quorum has succeeded or
// every attempt has ended, and the rest continue in the background. It fails
// only if no node succeeds or ctx ends.
func (q *quorum) Listen(ctx context.Context, key driver.Key, wake func(from string)) (stop func(), err error) {
	borrowed := borrow.New(context.WithoutCancel(ctx), &q.contextKeys)
	defer borrowed.Detach()
	inner, cancel := context.WithTimeout(borrowed, maxNodeTimeout)
	e := &subscription{q: q, wake: wake, cancel: cancel, changed: make(chan struct{}, len(q.nodes))}
	q.busy.Add(len(q.nodes))
	for i := range q.nodes {
		go e.listen(inner, key, i)
	}
	for !e.enough() {
		select {
		case <-e.changed:
		case <-ctx.Done():
			e.end()
			return nil, ctx.Err()
		}
	}
	if err := e.err(); err != nil {
		e.end()
		return nil, err
	}
	return e.end, nil
}

func (e *subscription) listen(ctx context.Context, key driver.Key, i int) {
	defer e.q.busy.Add(-1)
	n := e.q.nodes[i]
	var stop func()
	err := errBusy
	if n.admit() {
		stop, err = n.Listen(ctx, key, func(from string) { e.receive(i, from) })
		n.finish(err)
	}
	e.mu.Lock()
	switch {
	case err != nil:
		e.errs = append(e.errs, &NodeError{i, err})
	case e.ended:
		defer stop()
	default:
		e.stops = append(e.stops, stop)
	}
	e.mu.Unlock()
	e.changed <- struct{}{}
}

// enough reports whether a quorum is subscribed or all attempts have ended.
func (e *subscription) enough() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.stops) >= e.q.need || len(e.stops)+len(e.errs) == len(e.q.nodes)
}

// err returns an error if no node is subscribed.
func (e *subscription) err() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.stops) > 0 {
		return nil
	}
	return joinRefusals("cannot subscribe on any node", e.errs)
}

// joinRefusals combines the errors of all nodes. The result matches
// errors.ErrUnsupported, which tells the caller to stop trying, only if each does.
func joinRefusals(text string, errs []error) error {
	all := fmt.Errorf("%s: %w", text, errors.Join(errs...))
	if slices.ContainsFunc(errs, func(err error) bool { return !errors.Is(err, errors.ErrUnsupported) }) {
		return errwrap.Hide(all, errors.ErrUnsupported)
	}
	return all
}

func (e *subscription) end() {
	e.mu.Lock()
	stops := e.stops
	e.stops = nil
	e.ended = true
	e.mu.Unlock()
	e.cancel()
	for _, stop := range stops {
		stop()
	}
}

// receive records a release published by node i. The waiter is woken as soon as
// a quorum has published it, or else after a short delay, since some
// subscriptions may be down. Further messages about that release are redundant.
func (e *subscription) receive(i int, from string) {
	e.mu.Lock()
	nextRelease := e.nodes.has(i) || from != e.from
	if e.woken && nextRelease {
		e.pending = false
	}
	if !e.pending {
		e.pending = true
		e.woken = false
		e.nodes = 0
		e.from = from
		time.AfterFunc(rand.N(maxWakeDelay), e.flush)
	}
	if from != e.from {
		e.from = ""
	}
	e.nodes.add(i)
	now := !e.woken && !e.ended && e.nodes.len() >= e.q.need
	e.woken = e.woken || now
	from = e.from
	e.mu.Unlock()
	if now {
		e.wake(from)
	}
}

// flush wakes the waiter for a release that less than a quorum published.
func (e *subscription) flush() {
	e.mu.Lock()
	now := e.pending && !e.woken && !e.ended
	from := e.from
	e.pending = false
	e.mu.Unlock()
	if now {
		e.wake(from)
	}
}
