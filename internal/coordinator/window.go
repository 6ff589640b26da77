package coordinator

// With a retry window, a caller that does not wait for a holder still retries other
// failures. Every caller that finds the lock held gives up, so the one whose attempt
// took the key must not mistake that key for another holder's, or nobody would run.
// The retries therefore stay in one series, which resends its token.

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/schema"
)

// errOwnKey replaces ErrHeld if the key has a token that the series is rolling back.
var errOwnKey = fmt.Errorf("%w: the key of an earlier attempt has not been deleted yet", driver.ErrNotReplicated)

// SetNoWait makes req a request that does not wait for a holder, and starts its retry
// window, which may be zero. MaxWait then counts from the end of the window.
func (req *Request) SetNoWait(window time.Duration) {
	req.NoWait = true
	if window == 0 {
		return
	}
	req.window, req.windowStart = window, time.Now()
	if req.MaxWait > 0 {
		req.MaxWait += window
	}
}

// windowLeft returns what remains of the retry window, which is zero if there is none.
func (req *Request) windowLeft() time.Duration {
	if req.window == 0 {
		return 0
	}
	return max(req.window-time.Since(req.windowStart), 0)
}

// InRetryWindow reports whether req has a retry window that has not ended.
func (req *Request) InRetryWindow() bool { return req.windowLeft() > 0 }

// WithinWindow shortens the delay before a retry, so that the last one is at the end
// of the window.
func (req *Request) WithinWindow(delay time.Duration) time.Duration {
	if left := req.windowLeft(); left > 0 {
		return min(delay, left)
	}
	return delay
}

// holdOptions returns the options for a grant. The time since the window began counts
// towards the minimum hold, or else a late run could block the next one. Half of it
// always remains, for the other callers that are still retrying.
func (req *Request) holdOptions() lease.HoldOptions {
	hold := req.Hold
	if req.window > 0 {
		hold.Min -= min(time.Since(req.windowStart), hold.Min/2)
	}
	return hold
}

// retriesInWindow reports whether the window calls for a retry after the last failure.
func (a *attemptSeries) retriesInWindow() bool {
	return a.request.InRetryWindow() && !errors.Is(a.errs.own, driver.ErrHeld)
}

// noteAbandoned remembers a token that cannot be resent, because the replicas did not
// acknowledge it. Its key may outlast the delete: that can fail, or a replica that has
// missed it can become the primary.
func (a *attemptSeries) noteAbandoned(t *token) {
	if t.value != "" && a.request.window > 0 {
		a.abandoned = append(a.abandoned, t.value)
	}
}

// deleteOwnKey starts another rollback if one of the abandoned tokens made Redis refuse
// cmd, and then replaces the refusal with errOwnKey. A waiter that has adopted the series
// waits for that key as for any other.
func (a *attemptSeries) deleteOwnKey(cmd *command) {
	if a.request.window == 0 || !errors.Is(cmd.err, driver.ErrHeld) {
		return
	}
	i := slices.IndexFunc(a.abandoned, func(token string) bool { return schema.TokenHash(token) == cmd.reply.Holder })
	if i < 0 {
		return
	}
	req := driver.ReleaseRequest{Key: a.request.Key, Token: a.abandoned[i], TTL: a.request.rollbackTTL()}
	inDoubt := lease.InDoubt{Last: time.Now()}
	a.coordinator.startRollback(&rollback{req: req, ttl: req.TTL, inDoubt: inDoubt, written: true})
	cmd.reply, cmd.err = driver.AcquireReply{}, errOwnKey
}
