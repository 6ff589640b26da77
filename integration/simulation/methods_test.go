package simulation

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
)

// allNames are the names that DoAll uses. One sorts before name, and one after.
var allNames = []string{"m", name, "o"}

// stuckName sorts after name, so a call for both holds name first.
const stuckName = "z"

var (
	errJob      = errors.New("the job failed")
	errHandover = errors.New("the handover failed")
)

// limitWait returns a context that ends with waiting, unless granted is called first.
func limitWait(waiting context.Context) (ctx context.Context, granted func() bool) {
	ctx, cancel := context.WithCancel(context.Background())
	return ctx, context.AfterFunc(waiting, cancel)
}

// once runs a job that succeeds half of the time. Its done mark is short, so
// that the run goes on.
func (c *caller) once(ctx, waiting context.Context, l *lock.Locker, e history.Event, hold time.Duration) error {
	run := l.Once
	if e.Try {
		run = l.TryOnce
	}
	keep := min(10*ms+c.upTo(5*c.pace), e.TTL).Truncate(ms)
	outcome := pick(c.dice, nil, errJob)
	var lk *lock.Lock
	var finished time.Duration
	limited, granted := limitWait(waiting)
	err := run(limited, name, keep, func(held context.Context) error {
		granted()
		lk, _ = lock.FromContext(held)
		e = c.locked(e, lk)
		c.work(ctx, held, hold)
		c.stopped(e, lk)
		finished = c.now()
		return outcome
	})
	if lk == nil {
		return err
	}
	if err == errJob { // and nothing else went wrong
		err = nil
	}
	released := c.later(e, history.Released, lk.Deadline(), err)
	if outcome == nil {
		released.Keep = keep
		c.recordResult(result{call: history.Window{From: finished, To: c.now()}, keep: keep, err: err})
	}
	c.record(released)
	return nil
}

// doAll holds name and one or two others, which it lists in any order.
func (c *caller) doAll(ctx, waiting context.Context, l *lock.Locker, e history.Event, hold time.Duration) error {
	var names []string
	chosen := pick(c.dice, allNames, allNames[:2], allNames[1:])
	if e.Stuck {
		chosen = []string{name, stuckName}
	}
	for _, i := range c.Perm(len(chosen)) {
		names = append(names, chosen[i])
	}
	grants := map[*lock.Lock]history.Event{}
	limited, granted := limitWait(waiting)
	err := l.DoAll(limited, names, func(held context.Context) error {
		granted()
		for _, name := range names {
			lk, _ := lock.FromContextByName(held, name)
			grants[lk] = c.locked(e, lk)
		}
		c.work(ctx, held, hold)
		for lk, g := range grants {
			c.stopped(g, lk)
		}
		return nil
	})
	if len(grants) == 0 {
		return err
	}
	for lk, g := range grants {
		c.record(c.later(g, history.Released, lk.Deadline(), err))
	}
	return nil
}

// handOver passes lk to any process. The grant g lasts while the ticket is on
// its way, because nobody else may get the name in that time.
func (c *caller) handOver(ctx context.Context, g history.Event, lk *lock.Lock, ttl, hold time.Duration) {
	stop := c.later(g, history.Release, lk.Deadline(), nil)
	ticket, err := lk.Handover(context.Background())
	if err != nil {
		c.record(stop)
		c.recordResult(result{call: history.Window{From: stop.At, To: c.now()}, err: errors.Join(errHandover, err)})
		c.record(c.later(g, history.Released, lk.Deadline(), lk.Release(context.Background())))
		return
	}
	sleep(ctx, min(c.upTo(c.pace), time.Until(lk.Deadline())/2))
	c.record(c.later(g, history.Release, lk.Deadline(), nil))

	to := pick(c.dice, c.processes...)
	e := history.Event{Worker: to.id, Name: name, Called: c.now(), TTL: ttl, Shared: g.Shared, Try: true}
	recipient := to.locker(c.reads).With(lock.WithTTL(e.TTL)).With(c.stopOptions...)
	resumed, err := recipient.Resume(context.Background(), ticket)
	c.record(c.later(g, history.Released, lk.Deadline(), err))
	if err != nil {
		c.failed(e, errors.Join(errHandover, err))
		return
	}
	g = c.locked(e, resumed)
	c.work(ctx, resumed.Context(), hold)
	c.release(g, resumed)
}
