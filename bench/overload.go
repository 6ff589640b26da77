package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/bench/internal/report"
)

const (
	overloadClients   = 3
	overloadWork      = 50 * time.Millisecond
	overloadDeadline  = time.Second
	overloadRoundTrip = time.Millisecond
	overloadCapacity  = float64(time.Second / overloadWork) // requests per second, if locking took no time
)

// offeredLoad is a workload in which every request needs the same lock.
type offeredLoad struct {
	rate           float64       // requests per second, for all clients
	warmUp, length time.Duration // only work that ends within length after the warm-up counts
}

// workRates counts the holders per second, by how their work ended.
type workRates struct{ completed, interrupted float64 }

// overload measures how much work completes when requests with deadlines outrun one name.
// Every peer gets the same requests, waits or retries until the deadline, and releases under a
// context without one. The work is a sleep, which stops at the deadline.
func overload(s *env) {
	peers := []string{us, byMediumPolls, byRedsync, byRueidis}
	w := offeredLoad{warmUp: s.run * 2 / 3, length: s.run * 4 / 3} // 3 s and 6 s by default
	head := []string{"Offered requests per second"}
	completed := report.Panel{Title: "Completed"}
	interrupted := report.Panel{Title: "Interrupted while holding the lock"}
	for _, p := range peers {
		head = append(head, label(p))
		completed.Series = append(completed.Series, report.Series{Name: label(p)})
		interrupted.Series = append(interrupted.Series, report.Series{Name: label(p)})
	}
	s.Text = fmt.Sprintf("%d default clients with %v round trips receive requests for one name at random times. "+
		"Each request has a deadline of %v and needs the lock for %v, so the capacity is at most %v requests a second "+
		"(the dashed line).",
		overloadClients, overloadRoundTrip, overloadDeadline, overloadWork, overloadCapacity)
	t := s.Table("Completed requests per second, with the interrupted ones in parentheses:", head...)
	server := s.delayed(s.url, overloadRoundTrip)
	for _, multiple := range []float64{0.5, 1, 2, 3, 5, 10} {
		w.rate = multiple * overloadCapacity
		s.progress("%v a second", w.rate)
		row := []any{w.rate}
		for i, r := range s.offer(w, server, peers) {
			row = append(row, fmt.Sprintf("%.1f (%.1f)", r.completed, r.interrupted))
			completed.Series[i].Add(w.rate, r.completed)
			interrupted.Series[i].Add(w.rate, r.interrupted)
		}
		t.Add(row...)
	}
	s.saveChart(&report.Chart{
		X: "Offered requests per second", Y: "Requests per second", Mark: overloadCapacity,
		Panels: []report.Panel{completed, interrupted},
	})
}

// offer runs w on each peer, with its own clients and name. The peers run at the same time,
// except at high rates, where the CPU time of one peer's polls would slow the others.
func (s *env) offer(w offeredLoad, url string, peers []string) []workRates {
	var wg sync.WaitGroup
	rates := make([]workRates, len(peers))
	for i, p := range peers {
		clients := make([]*session, overloadClients)
		for j := range clients {
			// With ContextTimeoutEnabled, a deadline could interrupt a peer's successful
			// attempt, whose key would then block the name for a TTL.
			clients[j] = peerOf(p).open(url, false)
			s.Cleanup(clients[j].close)
		}
		wg.Go(func() { rates[i] = w.run(s.ctx, clients) })
		if w.rate > 3*overloadCapacity {
			wg.Wait()
		}
	}
	wg.Wait()
	check(s.ctx.Err())
	return rates
}

// run starts requests on a Poisson schedule that is the same in every run.
func (w offeredLoad) run(ctx context.Context, clients []*session) workRates {
	var completed, interrupted atomic.Int32
	name, start, end := newName(), time.Now(), w.warmUp+w.length
	serve := func(client *session, due time.Time) {
		limited, cancel := context.WithDeadline(ctx, due.Add(overloadDeadline))
		defer cancel()
		lk, err := client.acquire(limited, name)
		if err != nil {
			return
		}
		outcome := &completed
		select {
		case <-time.After(overloadWork):
		case <-limited.Done():
			outcome = &interrupted
		}
		if at := time.Since(start); at >= w.warmUp && at < end {
			outcome.Add(1)
		}
		_ = lk.Release(ctx) // a failure blocks the name, which shows in the results
	}

	var wg sync.WaitGroup
	random := rand.New(rand.NewPCG(0, 0))
	for at := time.Duration(0); at < end && ctx.Err() == nil; {
		client, due := clients[random.IntN(len(clients))], start.Add(at)
		time.Sleep(time.Until(due))
		wg.Go(func() { serve(client, due) })
		at += time.Duration(random.ExpFloat64() * float64(time.Second) / w.rate)
	}
	wg.Wait()
	return workRates{float64(completed.Load()) / w.length.Seconds(), float64(interrupted.Load()) / w.length.Seconds()}
}
