package main

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/redistest"
)

// delays are added to each round trip. Taking the difference between the two cancels all
// costs that do not depend on the network. Go cannot sleep for much less than a
// millisecond.
var delays = [2]time.Duration{2 * time.Millisecond, 10 * time.Millisecond}

// slowWait is how long the next holder waits before a release: long enough to subscribe.
const slowWait = 100 * time.Millisecond

// timeByDelay is how long an operation takes with each delay.
type timeByDelay [2]time.Duration

func (t timeByDelay) difference() float64 { return float64(t[1] - t[0]) }

// slow measures round trips per operation, and contention on a slow network.
func slow(s *env) {
	s.Title = "A slow network"
	s.Text = fmt.Sprintf("A proxy adds %v or %v to each round trip. The number of round trips is an "+
		"operation's extra time under the longer delay, divided by PING's. Times are medians of %d. "+
		"Polling libraries have no handoff to measure.", delays[0], delays[1], s.tries())
	var urls [2]string
	var ping timeByDelay
	for i, delay := range delays {
		urls[i] = s.delayed(delay)
		rdb := goRedis(urls[i], nil)
		s.Cleanup(func() { _ = rdb.Close() })
		ping[i] = quantile(must(pings(s.ctx, rdb)), 0.5)
	}
	t := s.Table("", "", "operation",
		fmt.Sprintf("time at %v", delays[0]), fmt.Sprintf("at %v", delays[1]), "round trips")
	t.Add("PING", "", brief(ping[0]), brief(ping[1]), 1)
	ops := []string{"acquire", "release", "handoff in a process", "handoff between processes"}
	for _, p := range append([]peer{{byHand, openRaw}}, waiting...) {
		if p.name == bySlowPolls {
			continue
		}
		s.progress("round trips: %s", p.name)
		times, err := s.operations(p, urls)
		if stalled(s.ctx, err) {
			t.Add(p.name, "stalled", "", "", "")
			continue
		}
		check(err)
		for i, took := range times {
			trips := max(took.difference()/ping.difference(), 0)
			t.Add(p.name, ops[i], brief(took[0]), brief(took[1]), fmt.Sprintf("%.2f", trips))
		}
	}
	caption := fmt.Sprintf("Goroutines of one process compete for one lock, with %v added, for %v each:",
		delays[0], s.each)
	s.tallies(caption, "goroutines", []int{8, 64}, waiting,
		func(n int, p peer) tally {
			return contend(s.ctx, p, urls[0], contention{Name: newName(), Goroutines: n, Each: s.each})
		})
}

// delayed returns the URL of a proxy that makes each round trip longer.
func (s *env) delayed(d time.Duration) string {
	proxy, address := s.proxy()
	proxy.Latency(d)
	return address
}

// proxy returns a proxy to the server, and its URL.
func (s *env) proxy() (*redistest.Proxy, string) {
	u := must(url.Parse(s.url))
	proxy := redistest.ProxyTo(s, must(redis.ParseURL(s.url)).Addr)
	u.Host = proxy.Listen(s)
	return proxy, u.String()
}

// operations times a peer's acquire, release, and handoff within a process and between
// two. It omits the handoffs for polling peers.
func (s *env) operations(p peer, urls [2]string) ([]timeByDelay, error) {
	times := make([]timeByDelay, 4)
	if p.name == byRedsync || p.name == byFasterPolls || p.name == byHand {
		times = times[:2]
	}
	for i, url := range urls {
		a, b := p.open(url, nil), p.open(url, nil)
		defer a.close()
		defer b.close()
		acquires, releases, err := freeTimes(s.ctx, a, s.tries())
		if err != nil {
			return nil, err
		}
		times[0][i], times[1][i] = quantile(acquires, 0.5), quantile(releases, 0.5)
		for j := range times[2:] {
			const first = 4 // warm-up, while connections open
			handoffs, err := pingPong(a, []*session{a, b}[j], first+s.tries(), slowWait)(s.ctx)
			if err != nil {
				return nil, err
			}
			times[2+j][i] = quantile(handoffs[first:], 0.5)
		}
	}
	return times, nil
}

// freeTimes returns how long it takes to acquire and to release a free lock.
func freeTimes(ctx context.Context, s *session, n int) (acquires, releases []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, handoffLimit)
	defer cancel()
	name := newName()
	for i := range n + 2 {
		start := time.Now()
		lk, err := s.acquire(ctx, name)
		if err != nil {
			return nil, nil, err
		}
		held := time.Now()
		if err := lk.Release(ctx); err != nil {
			return nil, nil, err
		}
		if i >= 2 { // the first two open connections and load scripts
			acquires, releases = append(acquires, held.Sub(start)), append(releases, time.Since(held))
		}
	}
	return acquires, releases, nil
}
