package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/transport"
)

// begun is a turn that TakeFree has, with a try that has failed: Take goes on from there.
type begun struct {
	turn
	waiting context.Context    // see visit
	cancel  context.CancelFunc // ends that; nil while others may need it
	over    bool               // somebody has gone on, or given up
}

// goOn is Take.
func (b *begun) goOn(ctx context.Context, r *Coordinator, w Request) (g *lease.Grant, err error) {
	b.over = true
	defer b.cancel()
	defer func() {
		if g == nil { // else the count is the lease's from now on
			r.watch.Busy.Add(-1)
		}
	}()
	v := visit{Coordinator: r, want: w, caller: ctx, waiting: b.waiting}
	return v.compete(b.turn)
}

// AcquireFree takes several locks, mostly in one round trip, up to the first that this process has or waits for. It calls done, maybe from several
// goroutines, for each that it has asked for: with the grant, or with the reason why there is none. A Take of the first that is missing may go on
// with the same try; if there is no Take, GiveUp has to be called.
func (r *Coordinator) AcquireFree(ctx context.Context, ws []Request, done func(i int, g *lease.Grant, err error)) {
	wants := make([]*Params, 0, len(ws)) // those of which this caller has the turn
	for i := range ws {
		ws[i].Try, ws[i].begun = true, nil
		if !r.tryEnter(ws[i].Key.Lock) {
			break
		}
		wants = append(wants, &ws[i].Params)
	}
	waiting, cancel := ws[0].until(ctx)
	r.watch.Busy.Add(len(wants))
	answered, granted := make([]bool, len(wants)), make([]bool, len(ws))
	answer := func(i int, l *lease.Lease, left *attempt, err error) {
		answered[i], granted[i] = true, l != nil
		if l != nil {
			v := visit{Coordinator: r, want: ws[i]}
			done(i, v.hold(l), nil)
			return
		}
		if transport.Expired(waiting) { // the socket's deadline may come a moment before the context's
			<-waiting.Done()
		}
		ws[i].begun = &begun{turn: turn{attempt: left, tried: err}, waiting: waiting}
		done(i, nil, left.Explain(ctx, waiting, err))
	}
	defer func() { // also if the Store has panicked
		defer func() { r.keepFirst(ws, granted, cancel) }()
		r.firstAlone(waiting, wants, answered, answer)
	}()
	r.contender.FirstOfEach(waiting, wants, answer)
}

// tryEnter takes the turn for a key, unless somebody has it, or other processes are to have the lock first.
func (r *Coordinator) tryEnter(key string) bool {
	t, free := r.queue.TryEnter(key)
	if pause := time.Until(t.notBefore); free && pause > 0 {
		r.standBack(key, pause, t.others)
		return false
	}
	return free
}

// keepFirst gives up the tries that are left, but for that of the first lock that is missing. If locks behind that were granted it is given up, too:
// they have to be given back first, and nobody should wait for that.
func (r *Coordinator) keepFirst(ws []Request, granted []bool, cancel context.CancelFunc) {
	missing := slices.Index(granted, false)
	if missing >= 0 && slices.Contains(granted[missing:], true) {
		missing = -1
	}
	for i := range ws {
		if i != missing {
			r.Abandon(&ws[i])
		}
	}
	if missing >= 0 && ws[missing].begun != nil && !ws[missing].begun.over {
		ws[missing].begun.cancel = cancel
	} else {
		cancel()
	}
}

// firstAlone makes the first try for those that have no answer yet: each by itself, but all at the same time.
func (r *Coordinator) firstAlone(ctx context.Context, ws []*Params, answered []bool, answer func(int, *lease.Lease, *attempt, error)) {
	var rest []int
	for k := range ws {
		if !answered[k] {
			rest = append(rest, k)
		}
	}
	Concurrently(len(rest), func(i int) {
		var l *lease.Lease
		var left *attempt
		err := driver.ErrUnknown // unless the Store returns
		defer func() { answer(rest[i], l, left, err) }()
		l, err = r.contender.First(ctx, ws[rest[i]], contention{}, &left)
	})
}

// Abandon ends a try that TakeFree has left for a Take.
func (r *Coordinator) Abandon(w *Request) {
	b := w.begun
	if b == nil || b.over {
		return
	}
	b.over = true
	if b.cancel != nil {
		defer b.cancel()
	}
	b.lastWord, b.tried = b.attempt.Leave(b.waiting), nil
	r.pass(w.Key.Lock, b.turn)
	r.watch.Busy.Add(-1)
}

// BeginReleases begins several endings. Those whose keys have to be deleted get one delete for all, if the Store can do that. Try has to follow for
// each.
func (r *Coordinator) BeginReleases(ctx context.Context, all []*Releaser) {
	store, ok := r.store.(driver.Grouper)
	if !ok || len(all) < 2 {
		return
	}
	ends := make([]ended, len(all))
	asks, asked := make([]driver.ReleaseRequest, 0, len(all)), make([]*ended, 0, len(all))
	for i, e := range all {
		ends[i] = e.begin()
		if e.early = &ends[i]; ends[i].first && ends[i].how == lease.ErrReleased {
			asks, asked = append(asks, r.keepRequest(e.grant)), append(asked, e.early)
			e.early.answered, e.early.err = true, driver.ErrUnknown // as it stays if the Store panics
		}
	}
	if len(asks) > 0 {
		store.ReleaseEach(ctx, asks, func(i int, reply driver.ReleaseReply, err error) {
			asked[i].answered = !errors.Is(err, errors.ErrUnsupported)
			asked[i].reply, asked[i].err = reply, err
		})
	}
}
