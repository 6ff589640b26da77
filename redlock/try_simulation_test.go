package redlock_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/redlock"
)

// tryCalls run fn if they get the lock "n".
var tryCalls = []func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error{
	func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		return l.With(lock.WithMinHold(time.Hour)).TryDo(ctx, "n", fn)
	},
	func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		return l.TryOnce(ctx, "n", time.Hour, fn)
	},
	func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		lk, err := l.TryAcquire(ctx, "n")
		if err != nil {
			return err
		}
		return errors.Join(fn(ctx), lk.Release(ctx))
	},
	func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		if _, err := l.TryClaim(ctx, "n", "", time.Hour); err != nil {
			return err
		}
		return fn(ctx)
	},
}

// A contest is one Try call from each of several new processes, for a free name. A
// minority of the nodes is out, and each process has its own distance to each node.
type contest struct {
	nodes, out        int
	paused            bool // otherwise those nodes are down
	processes, call   int
	ttl, window       time.Duration
	maxDelay, maxSkew time.Duration // of a message, and between the calls
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func newContest(r *rand.Rand) contest {
	const ms = time.Millisecond
	nodes := oneOf(r, 3, 5)
	return contest{
		nodes: nodes, out: oneOf(r, 1, nodes/2), paused: oneOf(r, true, true, true, false),
		processes: oneOf(r, 2, 3, 3, 5), call: r.IntN(len(tryCalls)),
		ttl: oneOf(r, ttl, 2*time.Minute), window: oneOf(r, 0, time.Minute),
		maxDelay: oneOf(r, ms, 20*ms, 40*ms, 40*ms, 80*ms), maxSkew: oneOf(r, ms, ms, 50*ms, 500*ms),
	}
}

// run returns the errors of the calls that did not get the lock.
func (s contest) run(t *testing.T, r *rand.Rand) (errs []error) {
	c := newCluster(s.nodes)
	for _, n := range c.nodes[:s.out] {
		if n.pause(); !s.paused {
			n.crash()
		}
	}
	var mu sync.Mutex // guards errs
	var decided, returned sync.WaitGroup
	decided.Add(s.processes)
	for range s.processes {
		l, links := c.process(t,
			lock.WithTTL(s.ttl), lock.WithRetryWindow(s.window), lock.WithLogger(slog.New(slog.DiscardHandler)))
		for _, k := range links {
			k.delay = time.Duration(r.Int64N(int64(s.maxDelay)))
		}
		skew := time.Duration(r.Int64N(int64(s.maxSkew)))
		returned.Go(func() {
			time.Sleep(skew)
			won := false
			err := tryCalls[s.call](t.Context(), l, func(context.Context) error {
				won = true
				decided.Done()
				decided.Wait()
				return nil
			})
			if !won {
				defer decided.Done()
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	returned.Wait()
	for _, n := range c.nodes[:s.out] {
		n.resume()
		n.start()
	}
	time.Sleep(2 * time.Minute) // a rollback goes on for as long as its key could last
	return errs
}

// isFailure reports whether err tells a caller that the vote has failed.
func isFailure(err error) bool {
	return errors.Is(err, redlock.ErrSplit) || errors.Is(err, redlock.ErrNoQuorum) || errors.Is(err, lock.ErrUnknown)
}

func TestSimulationOfTryCallsHasOneWinner(t *testing.T) {
	n, failed := scaled(4**seeds, min(*seeds, 100)), 0
	for seed := *fromSeed; seed < *fromSeed+n; seed++ {
		r := rand.New(rand.NewPCG(seed, 0))
		s := newContest(r)
		var errs []error
		synctest.Test(t, func(t *testing.T) { errs = s.run(t, r) })
		switch winners := s.processes - len(errs); {
		case winners == 0 && s.window == 0 && slices.ContainsFunc(errs, isFailure):
			failed++
		case winners != 1:
			t.Errorf("seed %d, %+v: %d winners, and the errors %q", seed, s, winners, errs)
		}
	}
	t.Logf("%d runs; in %d without a window, no call won, but one reported that", n, failed)
	// About 8% of the contests end that way, and twice as many if split votes are not retried
	// for long enough. The retries have random delays, so the constant allows for chance.
	if limit := n/10 + 12; uint64(failed) > limit {
		t.Errorf("%d of %d contests had no winner, want at most %d", failed, n, limit)
	}
}
