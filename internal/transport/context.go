package transport

import (
	"context"
	"sync"
	"time"

	"github.com/lock/lock/internal/borrow"
	"github.com/lock/lock/internal/sched"
)

// borrow returns a stand-in for ctx, for a goroutine that may outlive the caller. The
// caller must call Detach on it before leaving that goroutine behind.
func (c *Client) borrow(ctx context.Context) *borrow.Context {
	return borrow.New(ctx, &c.primary.contextKeys)
}

// ContextKeys returns the context keys that the client's hooks have looked up.
func (c *Client) ContextKeys() *borrow.Keys { return &c.primary.contextKeys }

// inlineContext returns the context for an inline command. It has the caller's
// values and ends when the limit or the caller's deadline expires.
//
// Cancellation cannot interrupt a read, so in the common case it is not
// forwarded. That lets commands share one timer instead of allocating their
// own.
func (c *Client) inlineContext(b *budget, m *Message) (context.Context, context.CancelFunc) {
	ctx, limit := b.ctx, b.limit
	if limit != sched.Timeout || b.untilDeadline() <= limit {
		return context.WithTimeout(ctx, limit)
	}
	shared := c.deadline.get(b.start)
	if shared == nil {
		return context.WithTimeout(context.WithoutCancel(ctx), limit)
	}
	m.ctx = mergedContext{Context: shared, values: ctx}
	return &m.ctx, func() {}
}

// mergedContext adds the values of a second context to the embedded one.
type mergedContext struct {
	context.Context
	values context.Context
}

// Value looks in the embedded context first, so that derived contexts attach to
// its cancellation.
func (v *mergedContext) Value(key any) any {
	if found := v.Context.Value(key); found != nil {
		return found
	}
	return v.values.Value(key)
}

// shareWindow is how long sharedDeadline hands out the same context. Its deadline is
// fixed, so a command loses at most this much of its limit.
const shareWindow = sched.Timeout / 20

// shareAfter is the number of commands before sharing starts, so that a
// short-lived Client leaves no timer behind.
const shareAfter = 16

// sharedDeadline hands out contexts that expire after about sched.Timeout.
type sharedDeadline struct {
	mu     sync.Mutex // guards the fields below
	calls  int        // stops counting at shareAfter
	ctx    context.Context
	until  time.Time // when ctx is replaced
	cancel context.CancelFunc
}

// get returns the current shared context, or nil if sharing has not started.
func (s *sharedDeadline) get(now time.Time) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls < shareAfter {
		s.calls++
		return nil
	}
	if s.ctx == nil || !now.Before(s.until) {
		// The previous context is still in use and expires by itself.
		s.ctx, s.cancel = context.WithDeadline(context.Background(), now.Add(sched.Timeout))
		s.until = now.Add(shareWindow)
	}
	return s.ctx
}
