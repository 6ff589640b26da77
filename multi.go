package lock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/lease"
)

// DoAll is Do under several locks. The context of fn ends when one of them is lost, and its cause says which. See AcquireAll.
//
// Each name has a fence of its own, which FromContextByName finds: a write to what belongs to one name needs the fence of that name.
func (l *Locker) DoAll(ctx context.Context, names []string, fn func(ctx context.Context) error) (err error) {
	if fn == nil {
		return &Error{Op: "do", Name: strings.Join(names, ", "), Err: errNoFunction}
	}
	all, err := l.takeAll(ctx, names, ctx)
	if err != nil {
		return err
	}
	defer func() {
		wentOn := make([]bool, len(all))
		for i, lk := range all {
			wentOn[i] = lk.grant.Overran()
		}
		losses := all.release(ctx)
		for i, lk := range all {
			if losses[i] = lk.concluded(wentOn[i], losses[i], nil); lk.lossIsIn(err) {
				losses[i] = nil
			}
		}
		err = withLoss(errors.Join(losses...), err)
	}()
	return fn(all.Context())
}

// AcquireAll waits until it holds the locks of all names, in whatever order they are given, and however often. Those that are free are taken in one
// round trip; in a Cluster that needs names in one slot. If others take several of these locks too, also by AcquireAll
// or DoAll, nobody waits in a circle. If it fails, none is held. Should one be lost while it waits for the others, it gives all back and begins
// again, with what is left of WithMaxWait. WithMaxHold and WithMinHold count from the
// last grant.
//
// The error is that of the first lock that was not granted: see Acquire. WithMaxWait bounds the waiting for each; on a Redis that does not answer
// it takes as long again to give others back. An Observer is told of each attempt, also of those before the waiting.
func (l *Locker) AcquireAll(ctx context.Context, names []string) (Locks, error) {
	return l.takeAll(ctx, names, context.Background())
}

func (l *Locker) takeAll(ctx context.Context, names []string, parent context.Context) (Locks, error) {
	if len(names) == 0 {
		return nil, &Error{Op: "acquire", Err: errors.New("no names")}
	}
	if len(names) > maxNames {
		err := fmt.Errorf("%d names are over the limit of %d", len(names), maxNames)
		return nil, &Error{Op: "acquire", Name: names[0], Err: err}
	}
	ws := make([]coordinator.Request, len(names))
	for i, name := range names {
		var err error
		if ws[i], err = l.want(ctx, name); err != nil {
			return nil, &Error{Op: "acquire", Name: name, Err: err}
		}
		ws[i].Hold.Max, ws[i].Hold.Min = 0, 0 // applied once all are held
	}
	slices.SortFunc(ws, func(a, b coordinator.Request) int { return strings.Compare(a.Key.Lock, b.Key.Lock) })
	ws = slices.CompactFunc(ws, func(a, b coordinator.Request) bool { return a.Key.Lock == b.Key.Lock })
	defer func() {
		for i := range ws {
			l.core.room.Abandon(&ws[i])
		}
	}()
	try := func(first, end int, got func(int, *lease.Grant)) {
		l.takeFree(ctx, ws[first:end], func(i int, g *lease.Grant) { got(first+i, g) })
	}
	failed := false
	wait := func(i int) (*lease.Grant, error) {
		ws[i].Try = false
		g, err := l.ask(ctx, ws[i])
		failed = err != nil
		return g, err
	}
	giveBack := func(grants []*lease.Grant) {
		soon, cancel := coordinator.RollbackContext(ctx, l.opts.maxWait, failed)
		defer cancel()
		_ = newLocks(l.core, grants, ctx, ctx).release(soon)
	}
	for start := time.Now(); ; {
		grants, err := coordinator.AcquireInOrder(len(ws), try, wait, giveBack)
		if err != nil {
			return nil, err
		}
		if lease.AllHeld(grants) {
			lease.LimitAll(grants, lease.HoldOptions{Max: l.opts.maxHold, Min: l.opts.minHold})
			return newLocks(l.core, grants, ctx, parent), nil
		}
		lost := grants[slices.IndexFunc(grants, func(g *lease.Grant) bool { return g.Ended() != nil })]
		failed = l.opts.maxWait > 0 && time.Since(start) >= l.opts.maxWait
		giveBack(grants)
		if failed {
			err = fmt.Errorf("%w: WithMaxWait is over; %v", ErrHeld, lost.Ended())
			return nil, &Error{Op: "acquire", Name: lost.Lease.Terms.Name, Err: err}
		}
		for i := range ws {
			if l.opts.maxWait > 0 {
				ws[i].MaxWait = max(l.opts.maxWait-time.Since(start), 1)
			}
		}
	}
}

// newLocks makes the Locks of several grants. The context of the last ends with the first of them that does.
func newLocks(c *core, grants []*lease.Grant, ctx, parent context.Context) Locks {
	all, cancels := make(Locks, len(grants)), make([]context.CancelCauseFunc, len(grants))
	group := &group{}
	for i, g := range grants {
		all[i], cancels[i] = newLock(c, g, ctx, parent)
		all[i].group = group
	}
	group.locks = slices.Clone(all) // the caller may change its slice
	last := len(all) - 1
	for i, lk := range all[:last] {
		lk.joint = true
		lk.attach(func(cause error) {
			cancels[i](cause)
			cancels[last](cause)
		})
	}
	all[last].attach(cancels[last])
	return all
}

// Locks are several locks that were acquired together, in the order of their keys.
type Locks []*Lock

// Context returns a context that ends when one of the locks is lost or released: see Lock.Context. It is that of the last lock; those of the
// others end only with their own. For no locks it has already ended, with the cause ErrReleased.
func (all Locks) Context() context.Context {
	if len(all) == 0 {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(ErrReleased)
		return ctx
	}
	return all[len(all)-1].Context()
}

// Release gives up all locks at the same time, and returns the errors of those that have failed: see Lock.Release.
func (all Locks) Release(ctx context.Context) error {
	return errors.Join(all.release(ctx)...)
}

// release gives up all locks, mostly in one round trip, and returns how that has ended for each.
func (all Locks) release(ctx context.Context) []error {
	errs := make([]error, len(all))
	if len(all) == 0 {
		return errs
	}
	budget, outlives, cancel := budget(ctx, all...)
	defer cancel()
	mine := make([]bool, len(all)) // whose gate is passed
	defer func() {                 // also if something has panicked
		var now, slowly []int
		for i, lk := range all {
			if mine[i] && lk.ending.Settled() {
				now = append(now, i)
			} else {
				slowly = append(slowly, i)
			}
		}
		end := func(i int) {
			if mine[i] {
				errs[i] = all[i].releaseOnce(ctx, budget, outlives)
			} else {
				errs[i] = all[i].Release(ctx)
			}
		}
		defer coordinator.Concurrently(len(slowly), func(k int) { end(slowly[k]) })
		coordinator.Sequentially(len(now), func(k int) { end(now[k]) })
	}()
	endings := make([]*coordinator.Releaser, 0, len(all))
	for i, lk := range all {
		if mine[i] = lk.core == all[0].core && lk.gate.TryEnter(); mine[i] { // else it is another Locker's, or somebody releases it, or has
			endings = append(endings, &lk.ending)
		}
	}
	all[0].core.room.BeginReleases(budget, endings)
	return errs
}

// takeFree takes those locks that are free, and calls got for each.
func (l *Locker) takeFree(ctx context.Context, ws []coordinator.Request, got func(i int, g *lease.Grant)) {
	errs := make([]error, len(ws))
	for i := range ws {
		ws[i].Observer, ws[i].Hold.Observer = nil, nil
		if seen := l.newSection(ws[i].Name); seen != nil {
			ws[i].Observer, ws[i].Hold.Observer = seen, seen
		}
	}
	l.core.room.AcquireFree(ctx, ws, func(i int, g *lease.Grant, err error) {
		if seen, ok := ws[i].Observer.(*section); ok {
			seen.asked(ctx, g, err)
		}
		if errs[i] = err; err == nil {
			got(i, g)
		}
	})
	for _, err := range errs {
		repanic(err)
	}
}
