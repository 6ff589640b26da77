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
				c := &caller{world: w, group: g, dice: dice{rand.New(rand.NewPCG(seed, stream))}}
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
}

// callOnce makes one call, and holds the name if that succeeds.
func (c *caller) callOnce(ctx context.Context) {
	c.spent.Add(callCost)
	pr := c.processes[c.process-1]
	locker := pr.write
	if c.reads {
		locker = pr.read
	}
	e := history.Event{
		Worker: pr.id, Name: name, Called: c.now(), TTL: cmp.Or(c.ttl, pr.ttl),
		Shared: c.reads, Claim: c.claims, OwnToken: c.ownToken, Try: c.Float64() < c.tries,
	}
	patience := c.patience/2 + c.upTo(c.patience/2)
	e.Patience = patience
	if c.maxWait {
		locker, patience = locker.With(lock.WithMaxWait(patience)), day
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	hold := shortestHold + c.upTo(min(c.hold, 20*e.TTL))
	var err error
	if c.claims {
		e.LockerTTL = pr.ttl
		err = c.claim(ctx, waiting, locker, e, hold)
	} else {
		err = c.acquire(ctx, waiting, locker.With(lock.WithTTL(e.TTL)), e, hold)
	}
	if err != nil {
		e.Kind, e.At, e.Outcome = history.Failed, c.now(), err.Error()
		if errors.Is(err, lock.ErrHeld) {
			e.Kind, e.Outcome = history.GaveUp, ""
		}
		c.record(e)
		sleep(ctx, c.upTo(c.pace))
	}
}

// acquired records a grant, and returns a function that records its later events.
func (c *caller) acquired(e history.Event, fence lock.Fence, deadline time.Time) func(history.Kind, time.Time, error) {
	e.Kind, e.Grant, e.At = history.Acquired, int(c.id(&e)), c.now()
	e.Fence, e.Deadline = int64(fence), deadline.Sub(c.start)
	if c.kind == counting { // without a fence, the permit is unknown
		e.Name += fmt.Sprint(history.PermitSeparator, cmp.Or(e.Fence, -int64(e.Grant))%1000)
	}
	c.record(e)
	return func(kind history.Kind, deadline time.Time, err error) {
		later := history.Event{
			Kind: kind, Worker: e.Worker, Grant: e.Grant, Name: e.Name, At: c.now(), Deadline: deadline.Sub(c.start),
		}
		if err != nil {
			later.Outcome = err.Error()
		}
		c.record(later)
	}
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
	e.Lease = c.id(testenv.Lease(lk))
	record := c.acquired(e, lk.Fence(), lk.Deadline())
	select {
	case <-lk.Context().Done():
		record(history.Lost, lk.Deadline(), nil)
	case <-time.After(hold):
	case <-ctx.Done():
	}
	record(history.Release, lk.Deadline(), nil)
	record(history.Released, lk.Deadline(), lk.Release(context.Background()))
	return nil
}

func (c *caller) claim(ctx, waiting context.Context, l *lock.Locker, e history.Event, hold time.Duration) error {
	take, token := l.Claim, ""
	if e.Try {
		take = l.TryClaim
	}
	if e.OwnToken {
		token = fmt.Sprintf("token-%030d", c.id(&e))
	}
	claim, err := take(waiting, name, token, e.TTL)
	if e.OwnToken && errors.Is(err, lock.ErrUnknown) {
		_ = l.ReleaseClaim(context.Background(), name, token) // as the manual advises; otherwise it expires
	}
	if err != nil {
		return err
	}
	if record := c.acquired(e, claim.Fence, claim.Deadline); !c.abandons {
		sleep(ctx, min(hold, e.TTL/2))
		record(history.Release, claim.Deadline, nil)
		record(history.Released, claim.Deadline, l.ReleaseClaim(context.Background(), name, claim.Token))
	}
	return nil
}
