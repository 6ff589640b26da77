package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

const pollLimit = 15 * time.Second // then the poller gives up

// poller measures how long a polling client, such as one in another language, waits while
// eight goroutines in two processes keep the lock busy. All cases run concurrently, on
// separate names.
func poller(s *env) {
	s.Title = "A client that polls, against busy processes"
	s.Text = fmt.Sprintf("A client polls with `SET NX`, as locks in other languages do, while 4 goroutines in "+
		"each of two processes keep the lock busy. Each case runs %d times and gives up after %v.",
		s.tries(), pollLimit)
	t := s.Table("", "", "poll interval", "hold time", "acquired", "wait p50", "max")
	var cases []*polled
	for _, p := range []peer{{us, ours()}, {us + ", WithPollers", ours(lock.WithPollers())}} {
		for _, every := range []time.Duration{50 * time.Millisecond, 250 * time.Millisecond} {
			for _, work := range []time.Duration{2 * time.Millisecond, 20 * time.Millisecond} {
				cases = append(cases, &polled{
					peer: p.name, every: every, work: work, name: newName(),
					rdb: s.client(true), busy: []*session{s.open(p), s.open(p)},
				})
			}
		}
	}
	check(each(len(cases), func(i int) error { return try(func() { cases[i].measure(s.ctx, s.tries()) }) }))
	for _, c := range cases {
		t.Add(c.peer, c.every, c.work, fmt.Sprintf("%d of %d", len(c.waits), s.tries()),
			brief(quantile(c.waits, 0.5)), brief(quantile(c.waits, 1)))
	}
}

// polled is a lock that a client polls for.
type polled struct {
	peer, name  string
	every, work time.Duration // the poll interval, and the other goroutines' hold time
	rdb         *redis.Client
	busy        []*session
	waits       []time.Duration // of the successful polls
}

func (p *polled) measure(ctx context.Context, tries int) {
	busy, stop := context.WithCancel(ctx)
	var over sync.WaitGroup
	defer over.Wait()
	defer stop()
	for i := range 8 {
		over.Go(func() {
			for busy.Err() == nil {
				if lk, err := p.busy[i%2].acquire(busy, p.name); err == nil {
					time.Sleep(p.work)
					_ = lk.Release(busy)
				}
			}
		})
	}
	for range tries {
		if wait, in := pollOnce(ctx, p.rdb, keyPrefix+p.name, p.every); in {
			p.waits = append(p.waits, wait)
		}
	}
}

// pollOnce waits until a busy process holds the lock, and then polls for it.
func pollOnce(ctx context.Context, rdb *redis.Client, key string, every time.Duration) (wait time.Duration, in bool) {
	for must(rdb.Exists(ctx, key).Result()) == 0 {
		time.Sleep(time.Millisecond) // the poller's release is not published
	}
	for start := time.Now(); time.Since(start) < pollLimit; time.Sleep(every) {
		if must(rdb.SetNX(ctx, key, "poller", ttl).Result()) {
			wait = time.Since(start)
			check(rdb.Del(ctx, key).Err())
			return wait, true
		}
	}
	return 0, false
}
