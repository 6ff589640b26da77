package lock

import (
	"context"
	"sync"
)

// gate lets one caller through at a time, until the outcome is final. Its zero value is ready.
type gate struct {
	mu      sync.Mutex    // guards the fields below
	busy    bool          // somebody is behind the gate
	open    chan struct{} // closed when nobody is; nil while nobody waits for that
	final   bool
	outcome error // once it is final
}

// Enter returns the outcome, with true, once it is final. Otherwise it waits until nobody is behind the gate, or ctx ends: then it
// returns ctx's error. If it returns false and nil the caller is let through, and has to call Leave.
func (g *gate) Enter(ctx context.Context) (final bool, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.busy {
		if g.open == nil {
			g.open = make(chan struct{})
		}
		open := g.open
		g.mu.Unlock()
		select {
		case <-open:
		case <-ctx.Done():
		}
		g.mu.Lock()
		if g.busy && ctx.Err() != nil {
			return false, ctx.Err()
		}
	}
	if g.final {
		return true, g.outcome
	}
	g.busy = true
	return false, nil
}

// TryEnter is Enter, but does not wait, and tells only whether the caller is let through.
func (g *gate) TryEnter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.busy || g.final {
		return false
	}
	g.busy = true
	return true
}

// Leave tells the outcome, and whether it is final, and lets the next through.
func (g *gate) Leave(outcome error, final bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.busy = false
	if final {
		g.final, g.outcome = true, outcome
	}
	if g.open != nil {
		close(g.open)
		g.open = nil
	}
}
