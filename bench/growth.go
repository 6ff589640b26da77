package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/lock/lock"
)

// growth measures how the cost of a cycle scales with waiters, names and held locks.
func growth(s *env) {
	s.Title = "Growth: more waiters, more names, more locks held"
	s.Text = "Ideally, the cost stays flat or falls. Other libraries are measured only at sizes that they can handle."
	s.growWaiters()
	s.growNames()
	s.growHeld()
}

// upTo returns the sizes that do not exceed most.
func upTo(most int, sizes []int) []int {
	return slices.DeleteFunc(slices.Clone(sizes), func(n int) bool { return n > most })
}

const unlimited = 1 << 30

// growWaiters varies the number of goroutines that wait for one lock.
func (s *env) growWaiters() {
	caption := fmt.Sprintf("**Waiters** in one process, for %v each, with no hold. "+
		"Without handoffs, every cycle releases and acquires in Redis:", s.each)
	t := s.Table(caption, "waiters", "", "time per cycle", "time / first row", "commands per cycle", "longest wait")
	never := peer{"lock, no handoffs", ours(lock.WithMaxHandoffs(0))}
	for _, side := range []struct {
		peer
		most int
	}{
		{peerOf(us), unlimited},
		{peerOf(usFenced), unlimited},
		{never, unlimited},
		{peerOf(byRueidis), 1000},
		{peerOf(byFasterPolls), 100},
	} {
		first := 0.0
		for _, n := range upTo(side.most, s.waiters) {
			s.progress("%d waiters: %s", n, side.name)
			tally := contend(s.ctx, side.peer, s.url, contention{Name: newName(), Goroutines: n + 1, Each: s.each})
			if tally.sum() == 0 {
				t.Add(n, side.name, "no cycles", "", "", tally.longestWait())
				continue
			}
			micros := 1e6 / tally.rate()
			if first == 0 {
				first = micros
			}
			t.Add(n, side.name, fmt.Sprintf("%.3g µs", micros), fmt.Sprintf("%.2f", micros/first),
				fmt.Sprintf("%.3f", tally.commands()), tally.longestWait())
		}
	}
}

// growNames varies the number of names that one goroutine cycles through.
func (s *env) growNames() {
	caption := fmt.Sprintf("**Names**: one goroutine cycles through names that have all been used before, "+
		"in %d rounds of %d, paired with raw commands. Retained memory is relative to the first row. "+
		"With fencing, Redis keeps a counter per name:", s.fewerPairs(), s.ops)
	t := s.Table(caption, "names", "", "time / raw", "time", "ratio / first row", "heap retained", "Redis retained")
	rdb := s.client(true)
	for i, p := range []peer{peerOf(us), peerOf(usFenced), peerOf(byRueidis)} {
		session, prefix := s.open(p), newName()
		// Fill the pool first, or its connections would count as retained memory.
		s.useNames(session, newName(), 0, 50*parallelism)
		var first, bytes, memory float64
		used := 0
		for _, n := range upTo([]int{unlimited, 100_000, 100_000}[i], s.names) {
			s.progress("%d names: %s", n, p.name)
			s.useNames(session, prefix, used, n)
			used = n
			around := func(once func(context.Context, string) error) func() error {
				i := 0
				return func() error {
					i++
					return once(s.ctx, prefix+":"+strconv.Itoa(i%n))
				}
			}
			c := s.compare(p.name, s.fewerPairs(), around(session.once), around(rawOn(rdb)))
			if first == 0 {
				first, bytes, memory = c.time.Center, heap(), s.infoNumber(rdb, "memory", "used_memory")
			}
			t.Add(n, p.name, interval(c.time, 3), brief(c.each), fmt.Sprintf("%.2f", c.time.Center/first),
				fmt.Sprintf("%.0f KiB", (heap()-bytes)/1024),
				fmt.Sprintf("%.0f KiB", (s.infoNumber(rdb, "memory", "used_memory")-memory)/1024))
		}
	}
}

// useNames acquires and releases the names numbered [from, to), concurrently for speed.
func (s *env) useNames(session *session, prefix string, from, to int) {
	var next atomic.Int64
	next.Store(int64(from))
	check(each(parallelism, func(int) error {
		for {
			i := int(next.Add(1)) - 1
			if i >= to {
				return nil
			}
			if err := session.once(s.ctx, prefix+":"+strconv.Itoa(i)); err != nil {
				return err
			}
		}
	}))
}

// growHeld cycles one lock while the process holds a growing number of others. Only
// libraries that renew their locks take part.
func (s *env) growHeld() {
	caption := fmt.Sprintf("**Locks held** by the same Locker, TTL %v, while one goroutine cycles one more, "+
		"in %d rounds of %d, paired with raw commands:", s.holdTTL, s.fewerPairs(), s.ops)
	t := s.Table(caption, "held", "", "time / raw", "time", "time / first row", "raw time")
	for i, p := range []peer{{us, ours(lock.WithTTL(s.holdTTL))}, {byRueidis, rueidislocks(s.holdTTL)}} {
		session, prefix := p.open(s.url, nil), newName()
		var held []releaser
		var first comparison
		for _, n := range upTo([]int{unlimited, 10_000}[i], s.held) {
			for len(held) < n {
				s.progress("%s: %d of %d locks held", p.name, len(held), n)
				held = append(held, must(session.acquire(s.ctx, fmt.Sprint(prefix, ":", len(held)))))
			}
			c := s.compare(p.name, s.fewerPairs(), on(s.ctx, session.once), on(s.ctx, rawOn(s.client(true))))
			if first.each == 0 {
				first = c
			}
			t.Add(n, p.name, interval(c.time, 3), brief(c.each),
				fmt.Sprintf("%.2f", float64(c.each)/float64(first.each)), brief(c.other))
		}
		for _, lk := range held {
			check(lk.Release(s.ctx))
		}
		session.close()
	}
}
