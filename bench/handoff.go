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
	handoffsARound = 50
	handoffLimit   = 2 * time.Second  // for a round beside its waits, a tenth of that: some stall
	waits          = time.Millisecond // how long one has waited when the lock is released
)

// relay passes a lock to and fro, and tells how long each pass took. Two sessions stand for two processes: each has its own
// connections, and nothing in common. PING is a relay too, as what everything is compared with.
type relay struct {
	name  string
	round func(ctx context.Context) ([]time.Duration, error)
}

// handoff measures the time from the call of release to the return of the next one's acquire, who has been waiting for a
// millisecond.
func handoff(s *scene) {
	s.Title = "Handoff: from the call of release to the next holder"
	s.Text = fmt.Sprintf("%d rounds of %d handoffs, in random order; who is next has been waiting for a millisecond. PING is measured after the "+
		"same pause, as a machine that has slept takes longer. Two processes are two clients that have nothing in common. The raw row is what go-redis "+
		"needs for it at least: a script that deletes and publishes, a message, and SET NX.", s.rounds, handoffsARound)
	relays := s.relays()
	times, stalls := make([][]time.Duration, len(relays)), make([]int, len(relays))
	medians := s.inRounds(s.rounds, len(relays), func(i int) float64 {
		for range 2 { // again if it stalls, as some do now and then, on another lock
			round, err := relays[i].round(s.ctx)
			if err == nil {
				times[i] = append(times[i], round...)
				return float64(at(round, 0.5))
			}
			if !errors.Is(err, context.DeadlineExceeded) {
				check(fmt.Errorf("%s: %w", relays[i].name, err))
			}
			stalls[i]++
		}
		return math.NaN()
	})
	ping, theirs := medians[len(relays)-1], medians[len(relays)-2]
	t := s.Table("", "", "p50", "p99", "round's p50 of PING's", "of rueidislock's, two processes")
	for i, r := range relays {
		name := r.name
		if stalls[i] > 0 {
			name += fmt.Sprintf(" (stalled %d times)", stalls[i])
		}
		t.Add(name, brief(at(times[i], 0.5)), brief(at(times[i], 0.99)), interval(ratios(medians[i], ping), 2), interval(ratios(medians[i], theirs), 2))
	}
	s.handoffSteps()
}

// relays returns, for each peer, one in a process and one between two; PING comes last and rueidislock before it.
func (s *scene) relays() (relays []relay) {
	for _, name := range []string{us, usFenced, byRueidis} {
		p := peerOf(name)
		one, a, b := s.open(p), s.open(p), s.open(p)
		relays = append(relays, relay{name + ", one process", toAndFro(one, one, handoffsARound, waits)}, relay{name + ", two processes", toAndFro(a, b, handoffsARound, waits)})
		if name == usFenced {
			giver, taker := s.client(true), s.client(true)
			relays = append(relays, relay{"raw, two processes", func(ctx context.Context) ([]time.Duration, error) { return rawHandoffs(ctx, giver, taker) }})
		}
	}
	rdb := s.client(true)
	return append(relays, relay{"PING", func(ctx context.Context) ([]time.Duration, error) { return pings(ctx, rdb) }})
}

var deleteAndTell = redis.NewScript(`redis.call('DEL', KEYS[1]) return redis.call('PUBLISH', KEYS[1], '')`)

// rawHandoffs is the least that a handoff takes with go-redis: one deletes the key and tells it, the other hears it and sets
// the key.
func rawHandoffs(ctx context.Context, giver, taker *redis.Client) (times []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, handoffLimit)
	defer cancel()
	key := "lock:" + newName()
	messages := taker.Subscribe(ctx, key)
	defer messages.Close()
	if _, err := messages.Receive(ctx); err != nil {
		return nil, err
	}
	done := make(chan error, 1)
	for range handoffsARound {
		go func() {
			_, err := messages.ReceiveMessage(ctx)
			if err == nil {
				err = taker.SetNX(ctx, key, "token", ttl).Err()
			}
			done <- err
		}()
		time.Sleep(waits)
		start := time.Now()
		if err := deleteAndTell.Run(ctx, giver, []string{key}).Err(); err != nil {
			return nil, err
		}
		if err := <-done; err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	return times, giver.Del(ctx, key).Err()
}

func pings(ctx context.Context, rdb *redis.Client) (times []time.Duration, err error) {
	for range handoffsARound {
		time.Sleep(waits)
		start := time.Now()
		if err := rdb.Ping(ctx).Err(); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	return times, nil
}

// toAndFro passes a lock of its own between a and b, n times, each time to one who has waited for a while.
func toAndFro(a, b *session, n int, wait time.Duration) func(context.Context) ([]time.Duration, error) {
	type result struct {
		taken releaser
		at    time.Time
		err   error
	}
	limit := handoffLimit + 2*time.Duration(n)*wait
	return func(ctx context.Context) (times []time.Duration, err error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		name := newName()
		held, err := a.take(ctx, name)
		if err != nil {
			return nil, err
		}
		for i := range n {
			next := []*session{b, a}[i%2]
			results := make(chan result, 1)
			go func() {
				taken, err := next.take(ctx, name)
				results <- result{taken, time.Now(), err}
			}()
			time.Sleep(wait) // by now it waits
			start := time.Now()
			if err := held.Release(context.Background()); err != nil {
				return nil, err
			}
			r := <-results
			if r.err != nil {
				return nil, r.err
			}
			times = append(times, r.at.Sub(start))
			held = r.taken
		}
		return times, held.Release(context.Background())
	}
}
