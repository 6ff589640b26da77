package clienttest_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var (
	seeds    = flag.Uint64("seeds", 20, "how many seeds TestRandomCallsUnderFaults runs")
	fromSeed = flag.Uint64("seed", 1, "the first of them")
)

// Goroutines on three Lockers make random calls with random contexts and
// options while commands fail. No name may have two holders, and no local
// queue, context or lock key may remain at the end.
func TestRandomCallsUnderFaults(t *testing.T) {
	for seed := *fromSeed; seed < *fromSeed+testenv.Scale(*seeds, min(*seeds, 3)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newParty(t, seed).play() })
		})
	}
}

// party is the state of the run for one seed.
type party struct {
	t       *testing.T
	w       *testenv.World
	seed    uint64
	names   []string
	lockers []*lock.Locker
	fuse    *fuse
	rules   []*redistest.Rule

	mu   sync.Mutex            // guards all below
	last map[string]*lock.Lock // the latest lock granted for each name
	from []context.Context     // parent contexts, which outlive the run
}

func newParty(t *testing.T, seed uint64) *party {
	p := &party{t: t, w: testenv.NewWorld(t, seed%2 == 0), seed: seed, last: map[string]*lock.Lock{}}
	r := p.dice(0)
	opts := []lock.Option{lock.WithLogger(slog.New(slog.DiscardHandler)), lock.WithTTL(time.Duration(1+r.IntN(10)) * time.Second)}
	for _, opt := range []lock.Option{
		lock.WithFencing(), lock.WithOwner("me"), lock.WithMaxHandoffs(r.IntN(3)), lock.WithObserver(func(lock.Event) {}),
	} {
		if r.IntN(3) == 0 {
			opts = append(opts, opt)
		}
	}
	p.fuse = &fuse{match: named("set", "evalsha", "eval"), after: r.IntN(2) == 0, value: &mine{"hook"}}
	if r.IntN(2) == 0 {
		p.fuse.value = nil
	}
	p.lockers = []*lock.Locker{p.w.Locker(t, opts...), p.w.Hooked(t, p.fuse, opts...), p.w.Direct(t, opts...)}
	if r.IntN(6) == 0 {
		p.lockers[2] = testenv.WithoutQueue(t, p.w.Client, opts...)
	}
	p.names = strings.Fields("a b c d e f")[:2+r.IntN(5)]
	p.w.Proxy.Latency(time.Duration(r.IntN(3)*r.IntN(20)) * time.Millisecond)
	return p
}

func (p *party) dice(of uint64) *rand.Rand { return rand.New(rand.NewPCG(p.seed, of)) }

func (p *party) play() {
	over := make(chan struct{})
	var faults, callers sync.WaitGroup
	if r := p.dice(1); r.IntN(4) > 0 {
		faults.Go(func() { p.fail(r, over) })
	}
	for i := range 3 + p.dice(0).IntN(12) {
		r := p.dice(uint64(2 + i))
		callers.Go(func() {
			for range 4 + r.IntN(12) {
				apart(func() { p.call(r) })
				time.Sleep(time.Duration(r.IntN(3)*r.IntN(40)) * time.Millisecond)
			}
		})
	}
	callers.Wait()
	close(over)
	faults.Wait()
	p.w.Proxy.Latency(0)
	p.fuse.left.Store(0)
	for _, rule := range p.rules {
		rule.Off()
	}
	p.checkEnd()
}

// fail injects faults until over is closed.
func (p *party) fail(r *rand.Rand, over <-chan struct{}) {
	commands := []redistest.Match{redistest.Cmd("SET"), redistest.Cmd("SET", "EVAL", "EVALSHA")}
	for _, script := range []string{"pass_each", "pass", "enter", "acquire", "renew"} {
		commands = append(commands, testenv.Runs(script))
	}
	var actions []redistest.Action
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		actions = append(actions, faults[name])
	}
	for {
		select {
		case <-over:
			return
		case <-time.After(time.Duration(r.IntN(500)) * time.Millisecond):
		}
		switch r.IntN(20) {
		case 0:
			p.w.Proxy.Cut()
		case 1:
			p.fuse.left.Store(1)
		default:
			rule := p.w.Proxy.On(commands[r.IntN(len(commands))], actions[r.IntN(len(actions))]).Skip(r.IntN(4)).Times(1 + r.IntN(2))
			p.rules = append(p.rules, rule)
		}
	}
}

// apart calls f, which may panic or end its goroutine.
func apart(f func()) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() { _ = recover() }()
		f()
	}()
	<-ended
}

// enter records new holders and checks that the previous locks have ended.
func (p *party) enter(all ...*lock.Lock) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, lk := range all {
		before := p.last[lk.Name()]
		if !lk.Valid() || before == lk { // it was lost just now
			continue
		}
		if before != nil {
			assert.Error(p.t, before.Context().Err(), "two holders of %s", lk.Name())
			assert.False(p.t, before.Valid(), "two holders of %s", lk.Name())
			assert.True(p.t, lk.Fence() == 0 || before.Fence() == 0 || lk.Fence() > before.Fence(), "fence of %s", lk.Name())
		}
		p.last[lk.Name()] = lk
	}
}

// context returns a random kind of context, a bound on the caller's wait, and
// the cause used if the context is cancelled.
func (p *party) context(r *rand.Rand) (ctx context.Context, cancel func(), within time.Duration, reason error) {
	ctx, cancel, reason = context.Background(), func() {}, fmt.Errorf("reason %d", r.Uint64())
	if r.IntN(2) == 0 {
		outer, end := context.WithCancel(ctx)
		p.t.Cleanup(end)
		p.mu.Lock()
		defer p.mu.Unlock()
		ctx, p.from = outer, append(p.from, outer)
	}
	switch within = time.Duration(1+r.IntN(2000)) * time.Millisecond; r.IntN(4) {
	case 0:
		ctx, cancel = context.WithTimeout(ctx, within)
	case 1:
		c, end := context.WithCancelCause(ctx)
		timer := time.AfterFunc(within, func() { end(reason) })
		ctx, cancel = c, func() { timer.Stop(); end(nil) }
	default:
		within = time.Hour
	}
	return ctx, cancel, within, reason
}

// call acquires locks through a random method, holds them briefly and releases
// them.
func (p *party) call(r *rand.Rand) {
	l := p.lockers[r.IntN(len(p.lockers))]
	for _, opt := range []lock.Option{
		lock.WithMaxWait(time.Duration(1+r.IntN(1000)) * time.Millisecond), lock.WithMaxHold(time.Duration(1+r.IntN(3000)) * time.Millisecond),
		lock.WithMinHold(time.Duration(1+r.IntN(300)) * time.Millisecond),
	} {
		if r.IntN(6) == 0 {
			l = l.With(opt)
		}
	}
	ctx, cancel, within, reason := p.context(r)
	defer cancel()
	names := make([]string, 1+r.IntN(len(p.names)))
	for i := range names {
		names[i] = p.names[r.IntN(len(p.names))]
	}
	began, in, err := time.Now(), false, error(nil)
	defer func() {
		if in {
			return
		}
		assert.LessOrEqual(p.t, time.Since(began), within+1500*time.Millisecond, "the context was not obeyed")
		if err != nil && strings.Contains(err.Error(), "reason") {
			assert.ErrorIs(p.t, err, reason, "that is another's")
		}
	}()
	hold := func(ctx context.Context, all ...*lock.Lock) {
		in = true
		p.enter(all...)
		select {
		case <-time.After(time.Duration(r.IntN(4)*r.IntN(100)) * time.Millisecond):
		case <-ctx.Done():
		}
		if r.IntN(6) == 0 {
			_ = all[r.IntN(len(all))].Release(ctx)
		}
	}
	fn := func(ctx context.Context) error {
		var all []*lock.Lock
		for _, name := range names {
			if lk, ok := lock.FromContextByName(ctx, name); ok {
				all = append(all, lk)
			}
		}
		if hold(ctx, all...); r.IntN(6) == 0 {
			panic("the function's")
		}
		return nil
	}
	switch r.IntN(4) {
	case 0:
		err = l.Do(ctx, names[0], fn)
	case 1:
		err = l.TryDo(ctx, names[0], fn)
	case 2:
		err = l.DoAll(ctx, names, fn)
	default:
		var all lock.Locks
		if all, err = l.AcquireAll(ctx, names); err == nil {
			apart(func() { hold(all.Context(), all...) })
			p.releaseAll(r, all)
		}
	}
}

// releaseAll tries until the outcome is definite.
func (p *party) releaseAll(r *rand.Rand, all lock.Locks) {
	ctx := context.Background()
	if r.IntN(2) == 0 {
		ctx = all.Context()
	}
	for range 10 {
		err := errors.New("the goroutine has ended")
		apart(func() { err = all.Release(ctx) })
		if err == nil || errors.Is(err, lock.ErrLost) {
			return
		}
	}
}

// checkEnd checks that each lock can be acquired promptly and that nothing
// leaks.
func (p *party) checkEnd() {
	for _, l := range p.lockers {
		testenv.Settle(p.t, l)
	}
	time.Sleep(3 * time.Second) // lets delayed requests arrive
	for _, l := range p.lockers {
		for _, name := range p.names {
			start := time.Now()
			assert.Zero(p.t, testenv.Waiting(l, name))
			testenv.Release(p.t, testenv.Acquire(p.t, l, name))
			assert.LessOrEqual(p.t, time.Since(start), 3*time.Second)
		}
	}
	time.Sleep(time.Second) // a local queue is kept while it yields to other processes
	synctest.Wait()
	for _, l := range p.lockers {
		assert.Zero(p.t, size(l, "core", "coordinator", "queue", "byKey"), "turns are left")
	}
	for _, ctx := range p.from {
		assert.Zero(p.t, size(ctx, "children"), "contexts are left")
	}
	for _, key := range p.w.Mini.Keys() {
		assert.Contains(p.t, key, "fence:")
	}
}

// size returns the length of the nested field of v that path names.
func size(v any, path ...string) int {
	at := reflect.ValueOf(v)
	for _, field := range path {
		for at.Kind() == reflect.Pointer || at.Kind() == reflect.Interface {
			at = at.Elem()
		}
		at = at.FieldByName(field)
	}
	return at.Len()
}
