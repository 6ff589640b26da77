// Package queue lets the goroutines of a process take turns for a key, first come first served. It does no I/O.
package coordinator

import (
	"context"
	"sync"
)

// localQueue has a line of waiters for each key. Who finds no line, or has reached the head of one, has the turn, and keeps it until
// they pass it on. K is what the owner of a turn may ask of those in line; T is what is passed on with the turn. A key that
// nobody has the turn for takes no memory. A Queue is safe for concurrent use, and its zero value is ready.
type localQueue[K, T any] struct {
	mu     sync.Mutex // guards the fields below, the places, and the links between waiters
	places map[string]*keyQueue[K, T]
	spare  *keyQueue[K, T] // one that is not in use, or nil: most keys are used for a short while
}

// keyQueue belongs to one key: what the owner of the turn shows to others, and the line.
type keyQueue[K, T any] struct {
	shown       T
	first, last *localWaiter[K, T]
	waiting     int
	kept        bool // nobody has the turn, but the next to come finds what is shown
}

// localWaiter is one in line.
type localWaiter[K, T any] struct {
	queue      *localQueue[K, T]
	place      *keyQueue[K, T]
	kind       K
	prev, next *localWaiter[K, T]
	inLine     bool
	dismissed  bool   // given carries a result, not the turn
	given      chan T // gets the turn, once
}

// Enter takes the turn if nobody has it, and returns nil and what was kept with it. Otherwise the caller is in line, and
// gets what the owner of the turn shows.
func (q *localQueue[K, T]) Enter(key string, kind K) (*localWaiter[K, T], T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p, free := q.claimLocked(key)
	if free {
		return nil, p.shown
	}
	w := &localWaiter[K, T]{queue: q, place: p, kind: kind, prev: p.last, inLine: true, given: make(chan T, 1)}
	if p.last == nil {
		p.first = w
	} else {
		p.last.next = w
	}
	p.last = w
	p.waiting++
	return w, p.shown
}

// TryEnter takes the turn if nobody has it. Otherwise it returns what the owner of the turn shows.
func (q *localQueue[K, T]) TryEnter(key string) (shown T, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p, free := q.claimLocked(key)
	return p.shown, free
}

// claimLocked takes the turn if nobody has it.
func (q *localQueue[K, T]) claimLocked(key string) (p *keyQueue[K, T], free bool) {
	p = q.places[key]
	if p == nil {
		if p, q.spare = q.spare, nil; p == nil {
			p = new(keyQueue[K, T])
		}
		q.putLocked(key, p)
		return p, true
	}
	free = p.kept
	p.kept = false
	return p, free
}

func (q *localQueue[K, T]) putLocked(key string, p *keyQueue[K, T]) {
	if q.places == nil {
		q.places = map[string]*keyQueue[K, T]{}
	}
	q.places[key] = p
}

// Show sets what those who enter see. Only the owner of the turn may call it.
func (q *localQueue[K, T]) Show(key string, t T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.places[key]; p != nil {
		p.shown = t
	}
}

// Waiting returns how many are in line.
func (q *localQueue[K, T]) Waiting(key string) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.places[key]; p != nil {
		return p.waiting
	}
	return 0
}

// Shown returns what the owner of the turn shows, and whether there is an owner.
func (q *localQueue[K, T]) Shown(key string) (shown T, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.places[key]; p != nil && !p.kept {
		return p.shown, true
	}
	return shown, false
}

// Pass gives the turn to the first in line, with t, which is what the others see from then on. If nobody is in line the turn
// ends, and Pass returns false: t has gone to nobody. Only the owner of the turn may call it.
func (q *localQueue[K, T]) Pass(key string, t T) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.passLocked(key, t) {
		return true
	}
	if p := q.places[key]; p != nil {
		delete(q.places, key)
		*p = keyQueue[K, T]{}
		q.spare = p
	}
	return false
}

func (q *localQueue[K, T]) passLocked(key string, t T) bool {
	w := q.firstLocked(key)
	if w == nil {
		return false
	}
	q.unlinkLocked(w)
	w.place.shown = t
	w.Give(t)
	return true
}

// Keep is Pass, but if nobody is in line it keeps t for the next to come, until forget is called. forget is nil if the turn was
// given to somebody.
func (q *localQueue[K, T]) Keep(key string, t T) (forget func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.passLocked(key, t) {
		return nil
	}
	p := &keyQueue[K, T]{shown: t, kept: true}
	q.putLocked(key, p)
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.places[key] == p && p.kept { // else somebody has come meanwhile
			delete(q.places, key)
		}
	}
}

// Next takes the first waiter out of the line, if accept agrees. Then the turn is that waiter's, and the caller has to Give it;
// the others go on to see what they saw. Otherwise it returns nil, and the turn stays with the caller. accept is called with
// the Queue's mutex locked. Only the owner of the turn may call Next.
func (q *localQueue[K, T]) Next(key string, accept func(kind K) bool) *localWaiter[K, T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.firstLocked(key)
	if w == nil || !accept(w.kind) {
		return nil
	}
	q.unlinkLocked(w)
	return w
}

// Dismiss removes the waiters that match. Their Wait returns t and false. match is
// called with the Queue's mutex locked.
func (q *localQueue[K, T]) Dismiss(key string, match func(kind K) bool, t T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for w := q.firstLocked(key); w != nil; {
		next := w.next
		if match(w.kind) {
			q.unlinkLocked(w)
			w.dismissed = true
			w.Give(t)
		}
		w = next
	}
}

func (q *localQueue[K, T]) firstLocked(key string) *localWaiter[K, T] {
	if p := q.places[key]; p != nil {
		return p.first
	}
	return nil
}

func (q *localQueue[K, T]) unlinkLocked(w *localWaiter[K, T]) {
	p := w.place
	if w.prev == nil {
		p.first = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		p.last = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next, w.inLine = nil, nil, false
	p.waiting--
}

// Give hands over the turn that Next has promised. It never blocks.
func (w *localWaiter[K, T]) Give(t T) { w.given <- t }

// Wait returns what has been passed on, with true: the turn is the caller's, even if ctx has ended meanwhile. If ctx ends
// before, the waiter leaves the line, and gets what the owner of the turn shows, with false.
func (w *localWaiter[K, T]) Wait(ctx context.Context) (T, bool) {
	select {
	case t := <-w.given:
		return t, !w.dismissed
	case <-ctx.Done():
	}
	w.queue.mu.Lock()
	if w.inLine {
		shown := w.place.shown
		w.queue.unlinkLocked(w)
		w.queue.mu.Unlock()
		return shown, false
	}
	w.queue.mu.Unlock()
	return <-w.given, !w.dismissed // the waiter was removed, so a value is on its way
}
