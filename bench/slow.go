package main

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/redistest"
)

// delays are added to each round trip. The difference between the two is what counts: it leaves out all that takes the
// same time on a fast network. Go can't wait for much less than a millisecond.
var delays = [2]time.Duration{2 * time.Millisecond, 10 * time.Millisecond}

// waitsAfar is how long one waits before the release: long enough to have subscribed.
const waitsAfar = 100 * time.Millisecond

// atBoth is how long an operation takes with each delay.
type atBoth [2]time.Duration

func (t atBoth) difference() float64 { return float64(t[1] - t[0]) }

// slow measures how many round trips operations really take, and contention on a slow network.
func slow(s *scene) {
	s.Title = "A slow network"
	s.Text = fmt.Sprintf("Each round trip takes %v or %v longer. Round trips are what an operation takes longer on the second network than on the first, "+
		"divided by what PING takes longer; times are medians of %d. Those who poll have no handoff to count.", delays[0], delays[1], s.tries())
	var urls [2]string
	var ping atBoth
	for i, delay := range delays {
		urls[i] = s.delayed(delay)
		rdb := goRedis(urls[i], nil)
		s.Cleanup(func() { _ = rdb.Close() })
		ping[i] = at(must(pings(s.ctx, rdb)), 0.5)
	}
	t := s.Table("", "", "operation", fmt.Sprintf("time at %v", delays[0]), fmt.Sprintf("at %v", delays[1]), "round trips")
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
	s.tallies(fmt.Sprintf("Goroutines of one process want one lock, with %v added, for %v each:", delays[0], s.each), "goroutines", []int{8, 64}, waiting,
		func(n int, p peer) tally {
			return contend(s.ctx, p, urls[0], contention{Name: newName(), Goroutines: n, Each: s.each})
		})
}

// delayed returns the URL of a proxy that makes each round trip longer.
func (s *scene) delayed(d time.Duration) string {
	proxy, address := s.proxy()
	proxy.Latency(d)
	return address
}

// proxy returns a proxy to the server, and its URL.
func (s *scene) proxy() (*redistest.Proxy, string) {
	u := must(url.Parse(s.url))
	proxy := redistest.ProxyTo(s, must(redis.ParseURL(s.url)).Addr)
	u.Host = proxy.Listen(s)
	return proxy, u.String()
}

// operations returns how long a peer needs to acquire, to release, and to hand over within a process and between two. Who
// polls does not hand over.
func (s *scene) operations(p peer, urls [2]string) ([]atBoth, error) {
	times := make([]atBoth, 4)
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
		times[0][i], times[1][i] = at(acquires, 0.5), at(releases, 0.5)
		for j := range times[2:] {
			const first = 4 // in which connections are made
			handoffs, err := toAndFro(a, []*session{a, b}[j], first+s.tries(), waitsAfar)(s.ctx)
			if err != nil {
				return nil, err
			}
			times[2+j][i] = at(handoffs[first:], 0.5)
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
		taken, err := s.take(ctx, name)
		if err != nil {
			return nil, nil, err
		}
		held := time.Now()
		if err := taken.Release(ctx); err != nil {
			return nil, nil, err
		}
		if i >= 2 { // connections are made and scripts are loaded
			acquires, releases = append(acquires, held.Sub(start)), append(releases, time.Since(held))
		}
	}
	return acquires, releases, nil
}
