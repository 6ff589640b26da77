package pubsub

import "sync/atomic"

// A Span is a time in which a subscription is not interrupted. All its messages come
// from one run of the server, and listeners are woken before the next Span begins.
type Span struct {
	// Checked means that a command sent during the Span has passed the restart check, so
	// that run of the server is not in a pause.
	Checked atomic.Bool
}

// Span returns the current Span of a channel, or nil if it is not subscribed. It does no I/O.
func (h *Hub) Span(name string) *Span {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ch := h.channels[name]; ch != nil && ch.confirmed {
		return ch.span
	}
	return nil
}
