package coordinator

import (
	"context"
	"log/slog"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/sched"
)

// Request holds the parameters of one acquisition.
type Request struct {
	Params
	Hold    lease.HoldOptions
	MaxWait time.Duration // see lock.WithMaxWait

	pending *pendingAcquire // set by AcquireFree after a failed try
}

// waitContext returns ctx, bounded by MaxWait if that is set.
func (req *Request) waitContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if req.MaxWait > 0 {
		return context.WithTimeout(ctx, req.MaxWait)
	}
	return ctx, func() {}
}

// Params says which lock to acquire and how to wait for it.
type Params struct {
	Name     string // the lock's name, as the caller gave it
	Key      driver.Key
	Terms    lease.Terms
	Logger   *slog.Logger
	Try      bool           // do not wait for another holder
	Once     bool           // return ErrDone at a done mark instead of waiting
	From     string         // see driver.AcquireRequest
	OnWait   func()         // optional; called at least once if the caller has to wait
	Observer lease.Observer // optional

	Exclusive bool // see driver.AcquireRequest

	// Caller is the caller's own context if WithMaxWait bounds the wait, else
	// nil.
	Caller context.Context
}

// firstTryContext returns the context for a first try. WithMaxWait, which ends
// the waiting context, bounds the wait for a holder: it must not refuse a free
// lock by cutting off the only command.
func (p *Params) firstTryContext(waiting context.Context) (context.Context, context.CancelFunc) {
	if p.Caller != nil {
		if end, _ := waiting.Deadline(); time.Until(end) < sched.Timeout {
			return context.WithTimeout(p.Caller, sched.Timeout)
		}
	}
	return waiting, func() {}
}

// mayTry reports whether a caller whose wait has ended may still make a first
// try.
func (p *Params) mayTry() bool { return p.Caller != nil && p.Caller.Err() == nil }
