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
			synctest.Test(t, func(t *testing.T) { newScenario(t, seed).run() })
		})
	}
}

// scenario is the state of the run for one seed.
type scenario struct {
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

func newScenario(t *testing.T, seed uint64) *scenario {
	s := &scenario{t: t, w: testenv.NewWorld(t, seed%2 == 0), seed: seed, last: map[string]*lock.Lock{}}
	r := s.rng(0)
	opts := []lock.Option{
		lock.WithLogger(slog.New(slog.DiscardHandler)), lock.WithTTL(time.Duration(1+r.IntN(10)) * time.Second),
	}
	for _, opt := range []lock.Option{
		lock.WithFencing(), lock.WithOwner("me"),
		lock.WithMaxHandoffs(r.IntN(3)), lock.WithObserver(func(lock.Event) {}),
	} {
		if r.IntN(3) == 0 {
			opts = append(opts, opt)
		}
	}
	s.fuse = &fuse{match: named("set", "evalsha", "eval"), after: r.IntN(2) == 0, value: &mine{"hook"}}
	if r.IntN(2) == 0 {
		s.fuse.value = nil
	}
	s.lockers = []*lock.Locker{s.w.Locker(t, opts...), s.w.Hooked(t, s.fuse, opts...), s.w.Direct(t, opts...)}
	if r.IntN(6) == 0 {
		s.lockers[2] = testenv.WithoutQueue(t, s.w.Client, opts...)
	}
	s.names = strings.Fields("a b c d e f")[:2+r.IntN(5)]
	s.w.Proxy.Latency(time.Duration(r.IntN(3)*r.IntN(20)) * time.Millisecond)
	return s
}

func (s *scenario) rng(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(s.seed, stream)) }

func (s *scenario) run() {
	over := make(chan struct{})
	var faults, callers sync.WaitGroup
	if r := s.rng(1); r.IntN(4) > 0 {
		faults.Go(func() { s.fail(r, over) })
	}
	for i := range 3 + s.rng(0).IntN(12) {
		r := s.rng(uint64(2 + i))
		callers.Go(func() {
			for range 4 + r.IntN(12) {
				isolated(func() { s.call(r) })
				time.Sleep(time.Duration(r.IntN(3)*r.IntN(40)) * time.Millisecond)
			}
		})
	}
	callers.Wait()
	close(over)
	faults.Wait()
	s.w.Proxy.Latency(0)
	s.fuse.left.Store(0)
	for _, rule := range s.rules {
		rule.Off()
	}
	s.checkEnd()
}

// fail injects faults until over is closed.
func (s *scenario) fail(r *rand.Rand, over <-chan struct{}) {
	commands := []redistest.Match{testenv.SetNX, redistest.Cmd("SET", "EVAL", "EVALSHA")}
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
			s.w.Proxy.Cut()
		case 1:
			s.fuse.left.Store(1)
		default:
			match, action := commands[r.IntN(len(commands))], actions[r.IntN(len(actions))]
			rule := s.w.Proxy.On(match, action).Skip(r.IntN(4)).Times(1 + r.IntN(2))
			s.rules = append(s.rules, rule)
		}
	}
}

// isolated calls f, which may panic or end its goroutine.
func isolated(f func()) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() { _ = recover() }()
		f()
	}()
	<-ended
}

// enter records new holders and checks that the previous locks have ended.
func (s *scenario) enter(all ...*lock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, lk := range all {
		before := s.last[lk.Name()]
		if !lk.Valid() || before == lk { // it was lost just now
			continue
		}
		if before != nil {
			assert.Error(s.t, before.Context().Err(), "two holders of %s", lk.Name())
			assert.False(s.t, before.Valid(), "two holders of %s", lk.Name())
			assert.True(s.t, lk.Fence() == 0 || before.Fence() == 0 || lk.Fence() > before.Fence(),
				"fence of %s", lk.Name())
		}
		s.last[lk.Name()] = lk
	}
}

// context returns a random kind of context, a bound on the caller's wait, and
// the cause used if the context is cancelled.
func (s *scenario) context(r *rand.Rand) (ctx context.Context, cancel func(), within time.Duration, reason error) {
	ctx, cancel, reason = context.Background(), func() {}, fmt.Errorf("reason %d", r.Uint64())
	if r.IntN(2) == 0 {
		outer, end := context.WithCancel(ctx)
		s.t.Cleanup(end)
		s.mu.Lock()
		defer s.mu.Unlock()
		ctx, s.from = outer, append(s.from, outer)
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
func (s *scenario) call(r *rand.Rand) {
	l := s.lockers[r.IntN(len(s.lockers))]
	for _, opt := range []lock.Option{
		lock.WithMaxWait(time.Duration(1+r.IntN(1000)) * time.Millisecond),
		lock.WithMaxHold(time.Duration(1+r.IntN(3000)) * time.Millisecond),
		lock.WithMinHold(time.Duration(1+r.IntN(300)) * time.Millisecond),
	} {
		if r.IntN(6) == 0 {
			l = l.With(opt)
		}
	}
	ctx, cancel, within, reason := s.context(r)
	defer cancel()
	names := make([]string, 1+r.IntN(len(s.names)))
	for i := range names {
		names[i] = s.names[r.IntN(len(s.names))]
	}
	began, in, err := time.Now(), false, error(nil)
	defer func() {
		if in {
			return
		}
		assert.LessOrEqual(s.t, time.Since(began), within+1500*time.Millisecond, "the context was not obeyed")
		if err != nil && strings.Contains(err.Error(), "reason") {
			assert.ErrorIs(s.t, err, reason, "the cause belongs to another caller")
		}
	}()
	hold := func(ctx context.Context, all ...*lock.Lock) {
		in = true
		s.enter(all...)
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
			isolated(func() { hold(all.Context(), all...) })
			s.releaseAll(r, all)
		}
	}
}

// releaseAll tries until the outcome is definite.
func (s *scenario) releaseAll(r *rand.Rand, all lock.Locks) {
	ctx := context.Background()
	if r.IntN(2) == 0 {
		ctx = all.Context()
	}
	for range 10 {
		err := errors.New("the goroutine has ended")
		isolated(func() { err = all.Release(ctx) })
		if err == nil || errors.Is(err, lock.ErrLost) {
			return
		}
	}
}

// checkEnd checks that each lock can be acquired promptly and that nothing
// leaks.
func (s *scenario) checkEnd() {
	for _, l := range s.lockers {
		testenv.Settle(s.t, l)
	}
	time.Sleep(3 * time.Second) // lets delayed requests arrive
	for _, l := range s.lockers {
		for _, name := range s.names {
			start := time.Now()
			assert.Zero(s.t, testenv.Waiting(l, name))
			testenv.Release(s.t, testenv.Acquire(s.t, l, name))
			assert.LessOrEqual(s.t, time.Since(start), 3*time.Second)
		}
	}
	time.Sleep(time.Second) // a local queue is kept while it yields to other processes
	synctest.Wait()
	for _, l := range s.lockers {
		assert.Zero(s.t, size(l, "core", "coordinator", "queue", "byKey"), "local queues are left")
	}
	for _, ctx := range s.from {
		assert.Zero(s.t, size(ctx, "children"), "contexts are left")
	}
	for _, key := range s.w.Mini.Keys() {
		assert.Contains(s.t, key, "fence:")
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
