// Package tracker derives from lock events what lockotel and lockprom both export:
// groups, timeouts, renewal slack, and the oldest hold and wait.
//
// The exporters are separate modules, which users upgrade together with the library.
package tracker

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/capture"
)

const (
	defaultMaxGroups = 100
	overflowGroup    = "_overflow"

	// forgetAfter is how long a hold is remembered once its renewals have stopped.
	forgetAfter = time.Hour
)

// The bounds of histogram buckets. DurationBuckets are in seconds, and SlackBuckets in fractions of the TTL.
var (
	DurationBuckets = []float64{
		.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 1800, 3600,
	}
	SlackBuckets = []float64{.05, .1, .2, .3, .4, .5, .6, .7, .8, .9, 1}
)

func init() {
	capture.ServesHTTP = mayHaveLostHTTPClient
}

// mayHaveLostHTTPClient reports whether ctx was cancelled in the way that net/http
// cancels a request whose client has left: without a cause. errors.Is would not do,
// because the cause from signal.NotifyContext matches context.Canceled too.
func mayHaveLostHTTPClient(ctx context.Context) bool {
	return ctx.Value(http.ServerContextKey) != nil && context.Cause(ctx) == context.Canceled
}

// CallerOf returns what the Locker copied from e.Context during the call.
func CallerOf(e lock.Event) capture.Caller {
	return capture.Lookup(e.Context, e.ID, e.Name, e.Kind == lock.Waiting)
}

// A Tracker assigns locks to groups, and tracks the current waits and holds. Create it
// with [New]. It is safe for concurrent use once configured.
type Tracker struct {
	GroupOf   func(name string) string // optional
	LongLived func(name string) bool   // optional
	MaxGroups int

	mu     sync.Mutex        // guards the fields below
	groups map[string]string // all but the default group; the value is our copy of the key
	waits  map[uint64]wait   // by Event.ID
	holds  map[uint64]hold   // by Event.ID
}

// The library drops events if the observer falls behind, so waits and holds
// each have a second way to end. Otherwise they would seem to last forever.
type (
	wait struct {
		group string
		since time.Time
		done  <-chan struct{} // of the caller's context
	}
	hold struct {
		group     string
		since     time.Time
		renewBy   time.Time
		from      lock.Origin
		longLived bool
	}
)

// Oldest is how long a group's oldest wait and hold have lasted, or 0 if it has none.
type Oldest struct{ Wait, Hold time.Duration }

// New returns a Tracker that puts all locks in one group.
func New() *Tracker {
	return &Tracker{
		MaxGroups: defaultMaxGroups,
		groups:    map[string]string{},
		waits:     map[uint64]wait{},
		holds:     map[uint64]hold{},
	}
}

// DefaultGroup returns the group that exists before the first event.
func (t *Tracker) DefaultGroup() string {
	if t.GroupOf == nil {
		return ""
	}
	return overflowGroup
}

// Group returns the group of a lock, and whether this is the group's first use.
func (t *Tracker) Group(name string) (group string, first bool) {
	if t.GroupOf == nil {
		return "", false
	}
	group = strings.ToValidUTF8(t.GroupOf(name), "\uFFFD") // names may be binary, labels not
	t.mu.Lock()
	defer t.mu.Unlock()
	if copied, ok := t.groups[group]; ok {
		return copied, false
	}
	if len(t.groups) >= t.MaxGroups {
		return overflowGroup, false
	}
	group = strings.Clone(group) // labels keep it, but GroupOf may reuse its memory
	t.groups[group] = group
	return group, true
}

// Track records the start or end of a wait or hold.
func (t *Tracker) Track(e lock.Event, group string) {
	longLived := (e.Kind == lock.Waiting || e.Kind == lock.Granted) && t.isLongLived(e)
	if longLived && e.Kind == lock.Waiting {
		return
	}
	renewBy := e.At.Add(2 * e.TTL)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch e.Kind { // other kinds, including future ones, can occur during a wait
	case lock.Granted, lock.Refused, lock.Renewed, lock.NotRenewed, lock.Released, lock.Lost:
		delete(t.waits, e.ID)
	}
	switch e.Kind {
	case lock.Waiting:
		t.waits[e.ID] = wait{group, e.At, CallerOf(e).Done}
	case lock.Granted:
		t.holds[e.ID] = hold{group, e.At, renewBy, e.From, longLived}
	case lock.Renewed, lock.NotRenewed:
		if h, ok := t.holds[e.ID]; ok {
			h.renewBy = renewBy
			t.holds[e.ID] = h
		}
	case lock.Released, lock.Lost:
		delete(t.holds, e.ID)
	}
}

func (t *Tracker) isLongLived(e lock.Event) bool {
	return CallerOf(e).Election || t.LongLived != nil && t.LongLived(e.Name)
}

// TimedOut reports whether a Refused event ends a call whose wait for a held lock ran
// out. A failed wait ends DoAll too, so no call has two such events.
//
// A cancellation, as in a shutdown, is no timeout. But a client's timeout also reaches
// a server that way: always in net/http, and in gRPC if it arrives just before the
// deadline that the client has passed on.
func (t *Tracker) TimedOut(e lock.Event) bool {
	if !e.Waited || !errors.Is(e.Err, lock.ErrHeld) || errors.Is(e.Err, lock.ErrDone) || t.isLongLived(e) {
		return false
	}
	if !errors.Is(e.Err, context.Canceled) || errors.Is(e.Err, context.DeadlineExceeded) {
		return true
	}
	caller := CallerOf(e)
	return caller.HTTP || !caller.Deadline.IsZero() && caller.Deadline.Sub(e.At) < e.Took/10
}

// Slack returns the fraction of the TTL that was left at a renewal, and whether
// to record it. A lease from the Redis queue counts from the waiter's last check,
// and a handoff can inherit it. With a short TTL, its first renewal has little time
// left without being overdue, and is recognized by finishing before a regular one
// would be due.
func (t *Tracker) Slack(e lock.Event) (fraction float64, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.holds[e.ID]
	if (h.from == lock.Passed || h.from == lock.Handoff) && e.At.Sub(h.since) < e.TTL/4 {
		return 0, false
	}
	return e.Left.Seconds() / e.TTL.Seconds(), true
}

// Oldest returns, for each group, how long its oldest wait and its oldest hold have lasted.
// It leaves out long-lived locks and overdue holds, and removes the waits and holds that
// have ended without an event.
func (t *Tracker) Oldest() map[string]Oldest {
	now := time.Now()
	all := map[string]Oldest{t.DefaultGroup(): {}}
	t.mu.Lock()
	defer t.mu.Unlock()
	for group := range t.groups {
		all[group] = Oldest{}
	}
	for id, w := range t.waits {
		select {
		case <-w.done:
			delete(t.waits, id)
		default:
			all[w.group] = Oldest{Wait: max(all[w.group].Wait, now.Sub(w.since))}
		}
	}
	for id, h := range t.holds {
		// An overdue hold is kept for a while, in case its renewals resume.
		if overdue := now.Sub(h.renewBy); overdue > forgetAfter {
			delete(t.holds, id)
		} else if o := all[h.group]; overdue <= 0 && !h.longLived {
			all[h.group] = Oldest{o.Wait, max(o.Hold, now.Sub(h.since))}
		}
	}
	return all
}
