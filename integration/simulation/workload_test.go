package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/testenv"
)

// A run has a budget, so that a seed takes little real time however busy its
// workload is. Goroutines make no new calls once it is spent, and give up at
// twice that.
const (
	budget     = 70_000
	scriptCost = 300
	callCost   = 25 // also of any command
)

// shortestHold keeps a name below the rate that clock fencing allows.
const shortestHold = 25 * time.Microsecond

// run plays the phases, and returns when all calls and faults have ended.
func (w *world) run(seed uint64) {
	watching, stop := context.WithCancel(context.Background())
	defer stop()
	ctx, abort := context.WithCancel(watching)
	defer abort()
	var running sync.WaitGroup
	go func() {
		for ; watching.Err() == nil; sleep(watching, 100*ms) {
			if w.recordLease(); w.spent.Load() > 2*budget {
				abort()
			}
		}
	}()
	var stream uint64
	for _, ph := range w.phases {
		began, spent := time.Now(), w.spent.Load()
		share := func() float64 { // of the phase that is over
			return max(float64(time.Since(began))/float64(ph.lasts),
				float64(w.spent.Load()-spent)*float64(len(w.phases))/budget)
		}
		await := func(part float64) {
			for share() < part {
				time.Sleep(w.pace)
			}
		}
		for _, f := range ph.faults {
			running.Go(func() {
				await(f.after)
				w.inject(f, &running)
			})
		}
		for _, g := range ph.groups {
			for range g.goroutines {
				stream++
				c := w.newCaller(g, dice{rand.New(rand.NewPCG(seed, stream))})
				running.Go(func() {
					for sleep(ctx, c.upTo(g.pause)+shortestHold); share() < 1; sleep(ctx, c.upTo(g.pause)) {
						c.callOnce(ctx)
					}
				})
			}
		}
		await(1)
	}
	running.Wait()
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// caller is one goroutine of a group.
type caller struct {
	*world
	group
	dice
	stopOptions []lock.Option // none if it relies on the default time to stop
}

func (w *world) newCaller(g group, d dice) *caller {
	c := &caller{world: w, group: g, dice: d}
	if w.stopUnset && g.timeToStop == 0 {
		c.timeToStop = testenv.TimeToStop(cmp.Or(g.ttl, w.ttls[g.process-1]))
	} else {
		c.stopOptions = []lock.Option{lock.WithTimeToStop(g.timeToStop)}
	}
	return c
}

// callOnce makes one call, and holds the name if that succeeds.
func (c *caller) callOnce(ctx context.Context) {
	c.spent.Add(callCost)
	pr := c.processes[c.process-1]
	locker := pr.locker(c.reads).With(c.stopOptions...)
	e := history.Event{
		Worker: pr.id, Name: name, Called: c.now(), TTL: cmp.Or(c.ttl, pr.ttl),
		Shared: c.reads, Claim: c.claims, OwnToken: c.ownToken, Try: c.Float64() < c.tries,
	}
	patience := c.patience/2 + c.upTo(c.patience/2)
	if c.short != "" {
		patience = c.between(c.roundTrip, c.patience)
	}
	e.Patience, e.Short = patience, c.short
	if c.maxWait {
		locker, patience = locker.With(lock.WithMaxWait(patience)), day
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	hold := shortestHold + c.upTo(min(c.hold, 20*e.TTL))
	if c.kind == counting && c.fencing == "clock" { // a handover makes two grants
		hold += time.Duration(2*c.permits) * ms
	}
	call := c.acquire
	switch {
	case c.claims:
		call, e.LockerTTL = c.claim, pr.ttl
	case c.method == once:
		call = c.once
	case c.method == doAll, c.method == doStuck:
		call, e.Several, e.Stuck, e.Try = c.doAll, true, c.method == doStuck, false
	}
	if c.method != once && !e.Several { // limitWait hides the deadline from those
		e.Due = e.Called + patience
	}
	if !c.claims {
		locker = locker.With(lock.WithTTL(e.TTL))
	}
	if err := call(ctx, waiting, locker, e, hold); err != nil {
		c.failed(e, err)
		sleep(ctx, c.upTo(c.pace))
	}
}

// failed records a call that was not granted.
func (c *caller) failed(e history.Event, err error) {
	e.Kind, e.At, e.Outcome = history.Failed, c.now(), err.Error()
	if errors.Is(err, lock.ErrHeld) {
		e.Kind, e.Outcome = history.GaveUp, ""
	}
	c.record(e)
	c.recordResult(result{call: history.Window{From: e.Called, To: e.At}, err: err})
}

// reliesUntil returns the deadline for the history, in which a hold includes its time to stop.
func (c *caller) reliesUntil(deadline time.Time) time.Duration {
	if c.claims {
		return deadline.Sub(c.start)
	}
	return deadline.Sub(c.start) + c.timeToStop
}

// acquired records a grant, and returns its event.
func (c *caller) acquired(e history.Event, fence lock.Fence, deadline time.Time) history.Event {
	e.Kind, e.Grant, e.At = history.Acquired, int(c.id(&e)), c.now()
	e.Fence, e.Deadline = int64(fence), c.reliesUntil(deadline)
	if c.kind == counting { // without a fence, the permit is unknown
		e.Name += fmt.Sprint(history.PermitSeparator, cmp.Or(e.Fence, -int64(e.Grant))%1000)
	}
	if c.restarts && c.fencing == "counter" { // which a restart sets back
		e.Fence = 0
	}
	c.record(e)
	return e
}

// locked is acquired for a Lock.
func (c *caller) locked(e history.Event, lk *lock.Lock) history.Event {
	e.Name, e.Lease = lk.Name(), c.id(testenv.Lease(lk))
	return c.acquired(e, lk.Fence(), lk.Deadline())
}

// later returns a later event of the grant g.
func (c *caller) later(g history.Event, kind history.Kind, deadline time.Time, err error) history.Event {
	e := history.Event{
		Kind: kind, Worker: g.Worker, Grant: g.Grant, Name: g.Name, At: c.now(), Deadline: c.reliesUntil(deadline),
	}
	if err != nil {
		e.Outcome = err.Error()
	}
	return e
}

// work returns when the hold is over, or the time to stop after the lock's context held has ended.
func (c *caller) work(ctx, held context.Context, hold time.Duration) {
	if c.intoWindow {
		hold = time.Until(testenv.NextFairnessWindow(time.Now().Add(100*ms))) + c.upTo(30*ms)
	}
	select {
	case <-held.Done():
		stopping := c.timeToStop
		if c.restarts { // a lease that outlasts the pause has only the rest of it: see lock.WithTimeToStop
			stopping = min(stopping, longestPause/4)
		}
		sleep(ctx, stopping)
	case <-time.After(hold):
	case <-ctx.Done():
	}
}

// stopped records that the holder of g no longer relies on lk.
func (c *caller) stopped(g history.Event, lk *lock.Lock) {
	if errors.Is(context.Cause(lk.Context()), lock.ErrLost) {
		c.record(c.later(g, history.Lost, lk.Deadline(), nil))
	}
	c.record(c.later(g, history.Release, lk.Deadline(), nil))
}

func (c *caller) release(g history.Event, lk *lock.Lock) {
	c.stopped(g, lk)
	c.record(c.later(g, history.Released, lk.Deadline(), lk.Release(context.Background())))
}

func (c *caller) acquire(ctx, waiting context.Context, l *lock.Locker, e history.Event, hold time.Duration) error {
	acquire := l.Acquire
	if e.Try {
		acquire = l.TryAcquire
	}
	lk, err := acquire(waiting, name)
	if err != nil {
		return err
	}
	ttl := e.TTL
	if c.method == handover { // a ticket is valid for a whole TTL, so its key also gets the drift allowance
		e.TTL = (ttl+testenv.Drift(0))*100/99 + ms
	}
	g := c.locked(e, lk)
	if c.work(ctx, lk.Context(), hold); c.method == handover && lk.Context().Err() == nil {
		c.handOver(ctx, g, lk, ttl, hold)
	} else {
		c.release(g, lk)
	}
	return nil
}

func (c *caller) claim(ctx, waiting context.Context, l *lock.Locker, e history.Event, hold time.Duration) error {
	token := ""
	if e.OwnToken {
		token = fmt.Sprintf("token-%030d", c.id(&e))
	}
	release, err := c.holdClaim(ctx, waiting, l, e, token, hold)
	if err != nil || c.abandons {
		return err
	}
	if c.reclaims {
		var first sync.WaitGroup
		defer first.Wait()
		hangUp, cancel := context.WithCancel(context.Background())
		time.AfterFunc(c.upTo(c.roundTrip), cancel)
		firstRelease := release
		first.Go(func() { firstRelease(hangUp) })
		for c.holds(token) && ctx.Err() == nil { // until then, even the first delete could end a new claim
			time.Sleep(ms)
		}
		e.Called, e.Try = c.now(), true
		if release, err = c.holdClaim(ctx, ctx, l, e, token, hold); err != nil {
			c.failed(e, err)
			return nil
		}
	}
	release(context.Background())
	return nil
}

// holdClaim claims the name and works. It returns the function that releases the claim.
func (c *caller) holdClaim(
	ctx, waiting context.Context, l *lock.Locker, e history.Event, token string, hold time.Duration,
) (release func(context.Context), err error) {
	take := l.Claim
	if e.Try {
		take = l.TryClaim
	}
	claim, err := take(waiting, name, token, e.TTL)
	if e.OwnToken && errors.Is(err, lock.ErrUnknown) {
		_ = l.ReleaseClaim(context.Background(), name, token) // as the manual advises; otherwise it expires
	}
	if err != nil {
		return nil, err
	}
	g := c.acquired(e, claim.Fence, claim.Deadline)
	if !c.abandons {
		sleep(ctx, min(hold, e.TTL/2))
	}
	return func(ctx context.Context) {
		c.record(c.later(g, history.Release, claim.Deadline, nil))
		c.record(c.later(g, history.Released, claim.Deadline, l.ReleaseClaim(ctx, name, claim.Token)))
	}, nil
}
