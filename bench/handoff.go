package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	handoffsPerRound = 50
	handoffLimit     = 2 * time.Second  // per round, excluding waits; some peers stall
	handoffWait      = time.Millisecond // how long the next holder waits before the release
)

// relay passes a lock back and forth, and times each pass. Two sessions with separate
// connections stand for two processes. PING, the baseline, is a relay too.
type relay struct {
	name  string
	round func(ctx context.Context) ([]time.Duration, error)
}

// handoff measures the time from the call of release until the next holder's acquire
// returns, after that one has waited for a millisecond.
func handoff(s *env) {
	s.Title = "Handoff: from the call of release to the next holder"
	s.Text = fmt.Sprintf("%d rounds of %d handoffs, in random order. The next holder has waited for a "+
		"millisecond. PING is measured after the same pause, because an idle machine responds more slowly. "+
		"Two independent clients stand for two processes. The raw row is the minimum with go-redis: "+
		"a script that deletes and publishes, a message, and SET NX.", s.rounds, handoffsPerRound)
	relays := s.relays()
	times, stalls := make([][]time.Duration, len(relays)), make([]int, len(relays))
	medians := s.inRounds(s.rounds, len(relays), func(i int) float64 {
		for range 2 { // some peers stall occasionally; retry on another lock
			round, err := relays[i].round(s.ctx)
			if err == nil {
				times[i] = append(times[i], round...)
				return float64(quantile(round, 0.5))
			}
			if !errors.Is(err, context.DeadlineExceeded) {
				check(fmt.Errorf("%s: %w", relays[i].name, err))
			}
			stalls[i]++
		}
		return math.NaN()
	})
	ping, theirs := medians[len(relays)-1], medians[len(relays)-2]
	t := s.Table("", "", "p50", "p99", "p50 / PING", "p50 / rueidislock, two processes")
	for i, r := range relays {
		name := r.name
		if stalls[i] > 0 {
			name += fmt.Sprintf(" (stalled %d times)", stalls[i])
		}
		t.Add(name, brief(quantile(times[i], 0.5)), brief(quantile(times[i], 0.99)),
			interval(ratios(medians[i], ping), 2), interval(ratios(medians[i], theirs), 2))
	}
	s.handoffSteps()
}

// relays returns each peer's relays, within a process and between two. The last two are
// rueidislock's and PING.
func (s *env) relays() (relays []relay) {
	for _, name := range []string{us, usFenced, byRueidis} {
		p := peerOf(name)
		one, a, b := s.open(p), s.open(p), s.open(p)
		relays = append(relays,
			relay{name + ", one process", pingPong(one, one, handoffsPerRound, handoffWait)},
			relay{name + ", two processes", pingPong(a, b, handoffsPerRound, handoffWait)})
		if name == usFenced {
			releasing, acquiring := s.client(true), s.client(true)
			relays = append(relays, relay{"raw, two processes", func(ctx context.Context) ([]time.Duration, error) {
				return rawHandoffs(ctx, releasing, acquiring)
			}})
		}
	}
	rdb := s.client(true)
	return append(relays, relay{"PING", func(ctx context.Context) ([]time.Duration, error) {
		return pings(ctx, rdb)
	}})
}

var deleteAndPublish = redis.NewScript(`redis.call('DEL', KEYS[1]) return redis.call('PUBLISH', KEYS[1], '')`)

// rawHandoffs times the minimal handoff with go-redis: one client deletes the key and
// publishes, and the other receives the message and sets the key.
func rawHandoffs(ctx context.Context, releasing, acquiring *redis.Client) (times []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, handoffLimit)
	defer cancel()
	key := "lock:" + newName()
	messages := acquiring.Subscribe(ctx, key)
	defer messages.Close()
	if _, err := messages.Receive(ctx); err != nil {
		return nil, err
	}
	done := make(chan error, 1)
	for range handoffsPerRound {
		go func() {
			_, err := messages.ReceiveMessage(ctx)
			if err == nil {
				err = acquiring.SetNX(ctx, key, "token", ttl).Err()
			}
			done <- err
		}()
		time.Sleep(handoffWait)
		start := time.Now()
		if err := deleteAndPublish.Run(ctx, releasing, []string{key}).Err(); err != nil {
			return nil, err
		}
		if err := <-done; err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	return times, releasing.Del(ctx, key).Err()
}

func pings(ctx context.Context, rdb *redis.Client) (times []time.Duration, err error) {
	for range handoffsPerRound {
		time.Sleep(handoffWait)
		start := time.Now()
		if err := rdb.Ping(ctx).Err(); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	return times, nil
}

// pingPong passes a new lock between a and b n times. The next holder waits for the given
// time before each release.
func pingPong(a, b *session, n int, wait time.Duration) func(context.Context) ([]time.Duration, error) {
	type result struct {
		lk  releaser
		at  time.Time
		err error
	}
	limit := handoffLimit + 2*time.Duration(n)*wait
	return func(ctx context.Context) (times []time.Duration, err error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		name := newName()
		held, err := a.acquire(ctx, name)
		if err != nil {
			return nil, err
		}
		for i := range n {
			next := []*session{b, a}[i%2]
			results := make(chan result, 1)
			go func() {
				lk, err := next.acquire(ctx, name)
				results <- result{lk, time.Now(), err}
			}()
			time.Sleep(wait) // let it start waiting
			start := time.Now()
			if err := held.Release(context.Background()); err != nil {
				return nil, err
			}
			r := <-results
			if r.err != nil {
				return nil, r.err
			}
			times = append(times, r.at.Sub(start))
			held = r.lk
		}
		return times, held.Release(context.Background())
	}
}
