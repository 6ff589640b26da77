// Package contend asks for a lock until it is granted, and keeps account of the tries whose outcome is unknown: each of them may
// have taken the lock, so it is found again, or given back.
package coordinator

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// contender is what all attempts of a Locker and its variants share.
type contender struct {
	Store   driver.Store
	Queuer  driver.Queuer   // the Store, if those who wait in several processes take turns; else nil
	Watch   *lease.Schedule // of the leases that are taken
	Cleanup *sched.Sweeper
	ID      string // of this process, in the messages that wake waiters: its own tell it nothing new
	Panics  *observe.PanicLog

	Waiting func(key string) int             // how many goroutines of this process are in line for a key
	Show    func(key string, lastWord error) // tells them what the last try has said
	Done    func(key string, sent time.Time) // reports that a command found a done mark

	waited   atomic.Int64     // when somebody waited in line last, in nanoseconds since 1970
	failing  observe.Throttle // tries of waiters that fail on and on
	notWoken atomic.Bool      // it was logged that waiters are not woken
	noTurns  atomic.Bool      // it was logged that processes take no turns

	noQueue transport.RefusalCache[string] // lock keys whose wait queue the Store has refused
}

// Params is what is asked for.
type Params struct {
	Name     string // what callers lock
	Key      driver.Key
	Terms    lease.Terms
	Logger   *slog.Logger
	Try      bool           // don't wait for another holder
	Once     bool           // don't wait where nobody holds the lock, but it is kept
	From     string         // see driver.AcquireRequest
	OnWait   func()         // is called, maybe more than once, when the caller begins to wait; nil: it is not
	Observer lease.Observer // see lease.Hold

	Exclusive bool // see driver.AcquireRequest

	// Caller is the caller's own context if WithMaxWait bounds the wait, else nil.
	Caller context.Context
}

// FirstTry returns the context for a first try. WithMaxWait, which ends waiting,
// bounds the wait for a holder: it must not refuse a free lock by cutting off the
// only command.
func (w *Params) FirstTry(waiting context.Context) (context.Context, context.CancelFunc) {
	if w.Caller != nil {
		if end, _ := waiting.Deadline(); time.Until(end) < transport.Timeout {
			return context.WithTimeout(w.Caller, transport.Timeout)
		}
	}
	return waiting, func() {}
}

// MayTry reports whether a caller whose wait has ended may still make a first try.
func (w *Params) MayTry() bool { return w.Caller != nil && w.Caller.Err() == nil }

// contention is what a process knows of other processes that want the same lock.
type contention struct {
	RowSize   int // how many times in a row a lease may be handed on, if that is known to be more than usual; else zero
	StoodBack int // how often in a row they were let go first, and did not come
}

// attempt asks for one lease: by one token, as often as needed. Only the owner of the turn touches it. One who gives up leaves it to
// the next, as it may have taken the lock already. Once a delete was sent for its token, that is never used again.
type attempt struct {
	*contender
	want      Params
	request   driver.AcquireRequest
	unsettled lease.InDoubt
	others    contention

	lastWord    error         // what the last try has said
	wordBefore  error         // and the one before
	lastUnknown error         // what the last try of unknown outcome has said
	remaining   time.Duration // how long another's lease lasts unless it is renewed, as the last try has told; not positive: unknown

	// These are used from the second try on.
	pause        sched.Backoff
	nextTry      time.Time
	woken        chan struct{} // gets a value when there is reason to try before that
	stop         func()        // ends listening; nil while nobody listens
	listenFrom   time.Time     // when to try to listen again, as it has failed
	deafFor      time.Duration // how long after that was
	failingSince time.Time     // zero: the last try has told that another holds the lock
	beside       bool          // it is made beside a line: the turn is somebody else's

	// These are used where those who wait in several processes take turns.
	attends bool              // stop ends that, rather than listening
	requeue time.Time         // when to try the wait queue again; zero unless it is bypassed
	grants  chan driver.Grant // what was told
	granted *driver.Grant     // a release has given the lock to this attempt
	heard   lease.Instant     // when the last command left that was answered: it stands in line
	reserve int               // how many fences its place in line reserves for others
	deaf    bool              // the holder gives the lock to nobody there
	alsoEnd func()            // ends listening to such holders' releases; nil while nobody does
	holder  string            // see driver.AcquireReply
	changed bool              // it was another the last time
	ahead   int               // how many were in line before this one the last time

	dequeued bool          // the last try only found the queue unavailable
	checked  time.Time     // heard or, before that, when the token was first sent
	gap      time.Duration // the longest time from one check to the reply of the next
}

// NewToken returns a random UUID. It is filled in place, which spares the allocation of uuid.NewRandom. Version 8 says that who has it
// gives the lock to those who wait in line; 4, that it tells those who listen.
func NewToken() string { return newToken(0x80) }

func newToken(version byte) string {
	var id uuid.UUID
	rand.Read(id[:]) // never fails
	id[6] = id[6]&0x0f | version
	id[8] = id[8]&0x3f | 0x80 // variant of RFC 9562
	return id.String()
}

// token returns a token whose version says whether its holder serves the
// wait queue of key.
func (c *contender) token(key string) string {
	if c.Queuer == nil || c.noQueue.Has(key) {
		return newToken(0x40)
	}
	return newToken(0x80)
}

// attempt makes an attempt that nothing was sent for. It is a value: the first try of a free lock takes no memory for it.
func (c *contender) attempt(w *Params) attempt {
	r := driver.AcquireRequest{Key: w.Key, From: w.From, TTL: w.Terms.TTL, Fence: w.Terms.Fence, Owner: w.Terms.Owner}
	return attempt{contender: c, want: *w, request: r}
}

// kept returns a copy that goes on.
func (a attempt) kept() *attempt {
	a.woken, a.grants = make(chan struct{}, 1), make(chan driver.Grant, 4)
	return &a
}

// New returns an attempt that nothing was sent for, and that is to wait until nextTry. lastWord is what the last try has said, of
// whoever made it.
func (c *contender) New(w *Params, nextTry time.Time, lastWord error) *attempt {
	a := c.attempt(w).kept()
	a.nextTry, a.lastWord = nextTry, lastWord
	return a
}

// First makes the first try. If it fails, also by a panic of the Store, left is set to the attempt that goes on with Contend.
func (c *contender) First(ctx context.Context, w *Params, o contention, left **attempt) (l *lease.Lease, err error) {
	if next := c.nextInLine(w, o); next != nil {
		*left = next
		if l, err = next.try(ctx); err == nil {
			next.StopListening()
		}
		return l, err
	}
	a := c.attempt(w)
	a.others = o
	defer func() {
		if l == nil {
			*left = a.kept()
		}
	}()
	return a.try(ctx)
}

// nextInLine returns an attempt that gets in line with its first try, if this process has waited for the key just now: then others
// want it, and nothing has to be sent to hear of a grant. Else it returns nil.
func (c *contender) nextInLine(w *Params, o contention) *attempt {
	if c.Queuer == nil || w.Try || time.Now().UnixNano()-c.waited.Load() > int64(time.Second) {
		return nil
	}
	a := c.attempt(w).kept()
	if a.attend(context.Background(), true) != nil {
		return nil
	}
	a.others = o
	return a
}

// errLate is a grant with too little left of it. The next try finds the token, and raises its TTL again.
var errLate = fmt.Errorf("%w: granted too late to be of use", driver.ErrUnknown)

// try sends once. What is granted, but of no use as ctx has ended or a quarter of the TTL or less is left, stays unsettled.
func (a *attempt) try(ctx context.Context) (*lease.Lease, error) {
	if a.lastWord == nil {
		var cancel context.CancelFunc
		ctx, cancel = a.want.FirstTry(ctx)
		defer cancel()
	}
	told := a.granted != nil
	if told {
		if l, err := a.accept(ctx); l != nil || err != nil {
			return l, err
		}
	}
	ask := a.ask()
	ask.Granted = told
	sent, returned := lease.Now(), false
	defer func() {
		if !returned { // the Store has panicked, or a hook has ended the goroutine: nothing is known of what was sent
			a.unsettled.Add()
		}
	}()
	reply, err := a.Store.Acquire(ctx, ask)
	returned = true
	return a.answered(ctx, &ask, sent, &reply, err)
}

// ask returns what to send next.
func (a *attempt) ask() driver.AcquireRequest {
	r := &a.request
	r.Reserve = 0
	if r.Fence != driver.FenceOff && a.want.Terms.Handoffs > 0 && a.Waiting(r.Key.Lock) > 0 {
		r.Reserve = max(int(a.want.Terms.Handoffs), a.others.RowSize)
	}
	if r.Token == "" {
		r.Token = a.token(r.Key.Lock)
	}
	ask := *r
	ask.Wait, ask.Exclusive = a.attends && !a.want.Try, a.want.Exclusive
	ask.WantHolder = ask.WantHolder || a.want.Once
	r.WantHolder, r.Resent = true, true
	return ask
}

// answered makes a lease of the answer to what was asked, if that is a grant.
func (a *attempt) answered(ctx context.Context, ask *driver.AcquireRequest, sent lease.Instant, reply *driver.AcquireReply, err error) (*lease.Lease, error) {
	r := &a.request
	a.account(ask, reply, err)
	a.dequeued = reply.PlaceLost && harmless(err)
	if !ask.Resent {
		a.checked, a.gap = sent.Time, 0
	}
	if err != nil {
		a.remaining = reply.Remaining
		a.deaf, a.changed, a.holder, a.ahead = reply.Deaf, reply.Holder != a.holder, reply.Holder, reply.Ahead
		if reply.Place != "" && errors.Is(err, driver.ErrHeld) {
			a.heard = sent.OrAt(reply.Sent)
			a.checked, a.gap = a.heard.Time, max(a.gap, time.Since(a.checked))
		}
		if errors.Is(err, driver.ErrDone) {
			a.Done(r.Key.Lock, sent.Time)
		}
		return nil, schema.WithHolder(err, reply)
	}
	sent = sent.OrAt(reply.Sent)
	if ctx.Err() != nil {
		a.unsettled.Add()
		a.lastWord = nil // that another holds the lock is no longer true
		return nil, errwrap.Context(ctx)
	}
	if time.Until(sent.Time.Add(r.TTL-lease.Drift(r.TTL))) <= r.TTL/4 {
		a.unsettled.Add()
		a.lastUnknown = errLate
		return nil, errLate
	}
	taken := lease.Acquired{Sent: sent, Fence: reply.Fence,
		FromQueue: reply.AlreadyOurs && !reply.WasFree && ask.Place != ""}
	if !reply.AlreadyOurs { // else nothing was reserved for those who wait
		taken.Reserved = int64(r.Reserve)
	}
	return a.newLease(&taken), nil
}

// newLease ends the attempt with a lease. t holds what the reply or the grant
// message says; the rest is the same on every route.
func (a *attempt) newLease(t *lease.Acquired) *lease.Lease {
	a.request.Place = ""
	t.Key, t.Token, t.Terms, t.InDoubt = a.request.Key, a.request.Token, a.want.Terms, a.unsettled
	t.StreakLimit, t.Yields = a.others.RowSize, a.others.StoodBack
	return lease.New(a.Watch, t)
}

// accept makes a lease of what a release has given to the attempt. It returns neither that nor an error if too little of it is left to
// be trusted: then a command has to confirm it.
//
// The release came after the command that has last found the attempt in line, so the key lasts for longer than from when that left.
// The client enqueues a token once, so no older grant can be taken for this one.
//
// A hook or proxy that repeats a command can still queue a token twice. An older
// grant goes unnoticed only if it began and expired between two checks, so after a
// gap that long the message is confirmed too.
func (a *attempt) accept(ctx context.Context) (*lease.Lease, error) {
	g := a.granted
	a.granted = nil
	switch {
	case ctx.Err() != nil:
		a.lastWord = nil // that another holds the lock is no longer true
		return nil, errwrap.Context(ctx)
	case a.want.Exclusive: // the semaphore may have been resized meanwhile
		return nil, nil
	case a.gap >= g.Lasts-lease.Drift(g.Lasts):
		return nil, nil
	case a.heard.Time.IsZero(), time.Until(a.heard.Time.Add(g.Lasts-lease.Drift(g.Lasts))) <= g.Lasts/4:
		return nil, nil
	}
	taken := lease.Acquired{Sent: a.heard, InitialTTL: g.Lasts, Fence: g.Fence, FromQueue: true}
	if a.request.Fence != driver.FenceOff {
		taken.Reserved = int64(a.reserve)
	}
	return a.newLease(&taken), nil
}

// account keeps the account of sends, after one that has ended with reply and err.
func (a *attempt) account(ask *driver.AcquireRequest, reply *driver.AcquireReply, err error) {
	r := &a.request
	a.Panics.Record(a.want.Logger, r.Key.Lock, reply.Partial)
	r.Unanswered = driver.Unanswered(r.Unanswered, err)
	switch {
	case reply.PlaceLost && !errors.Is(err, driver.ErrHeld): // the entry may still be granted
		r.Place = cmp.Or(r.Place, reply.Place)
		a.giveBack()
		r.Token, r.Place, r.Resent = "", "", false
		a.heard, a.unsettled = lease.Instant{}, lease.InDoubt{}
		return
	case reply.PlaceLost:
		if a.heard = (lease.Instant{}); a.unsettled.Sends > 0 { // one of them may yet get in line, or take the lock
			a.giveBack()
		}
		r.Token, r.Resent, a.unsettled = "", false, lease.InDoubt{}
	case err != nil && reply.TokenSpent: // the Store cleans up after it
		r.Token, r.Resent, a.unsettled = a.token(r.Key.Lock), false, lease.InDoubt{}
	case errors.Is(err, driver.ErrUnknown):
		a.lastUnknown = err
		a.unsettled.Add()
	case err != nil:
	case reply.Token != "":
		r.Token, a.unsettled = reply.Token, lease.InDoubt{}
	case reply.AlreadyOurs && a.unsettled.Sends > 0: // one of them has worked, and this is it
		a.unsettled.Sends--
	}
	if err == nil && reply.Token == "" && r.Place != "" {
		return // the place is kept, in case the grant is not used: a token that gets another could take a late message of this grant for a new one
	}
	if ask.Wait || err == nil {
		if r.Place == "" {
			a.reserve = r.Reserve
		}
		r.Place = reply.Place
	}
}

// GiveBack deletes, in the background, what sends of unknown outcome may have left, or may leave yet. seen is the observer that is told
// of the end; nil: none is.
func (c *contender) GiveBack(ask driver.ReleaseRequest, u lease.InDoubt, seen lease.Observer) {
	if u.Sends > 0 && time.Since(u.Last) < ask.TTL {
		c.giveBack(ask, u, false, seen)
	}
}

// giveBack is GiveBack for a token that may stand in line. waits tells that it has done so for certain: then one answer settles that.
func (c *contender) giveBack(ask driver.ReleaseRequest, u lease.InDoubt, waits bool, seen lease.Observer) {
	began, err := time.Now(), error(nil)
	over := func() {
		if errors.Is(err, driver.ErrLost) { // there was nothing to delete
			err = nil
		}
		if seen != nil {
			seen.CleanedUp(time.Since(began), err)
		}
	}
	c.Cleanup.Add(sched.Task{Until: u.Last.Add(ask.TTL), OnFinish: over, Do: func(ctx context.Context) bool {
		var reply driver.ReleaseReply
		reply, err = c.Store.Release(ctx, ask)
		ask.Unanswered = driver.Unanswered(ask.Unanswered, err)
		c.Panics.Record(nil, ask.Key.Lock, err)
		c.Panics.Record(nil, ask.Key.Lock, reply.Partial)
		switch {
		case waits && (err == nil || errors.Is(err, driver.ErrLost)):
			waits = false
		case err == nil:
			u.Sends--
		}
		return !waits && u.Sends <= 0 || driver.IsPermanent(err)
	}})
}
