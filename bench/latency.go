package main

import (
	"context"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// pageLatency compares a free lock with bsm/redislock on the same client, first
// directly and then with a millisecond added to each round trip.
func pageLatency(s *env) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	t := s.Table("Time relative to bsm/redislock, paired on the same client:",
		"Network", "bsm/redislock's time", byHand, us, usFenced, "lock, default client")
	row := func(network, url string, pairs int) {
		compare := func(contextTimeout bool, opts ...lock.Option) string {
			rdb := s.clientAt(url, contextTimeout)
			ours, theirs := oursOn(lock.New(rdb, opts...)), redislockOn(rdb, time.Millisecond)
			return ratio(s.compare(network, pairs, on(ctx, ours.once), on(ctx, theirs.once)).time)
		}
		rdb := s.clientAt(url, true)
		raw := s.compare(network, pairs, on(ctx, rawOn(rdb)), on(ctx, redislockOn(rdb, time.Millisecond).once))
		withTTL := lock.WithTTL(ttl)
		t.Add(network, brief(raw.other), ratio(raw.time),
			compare(true, withTTL), compare(true, withTTL, lock.WithFencing()), compare(false, withTTL))
	}
	s.ops = max(s.ops/4, 1)
	row("Loopback", s.url, s.pairs/2)

	// Go's timers cannot wait half a millisecond, so delay only the reply.
	proxy, url := s.proxy()
	proxy.On(redistest.Any(), redistest.DelayReply(time.Millisecond))
	row("1 ms latency", url, s.fewerPairs())
}
