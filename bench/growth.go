package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/lock/lock"
)

// growth measures what a section costs as there is more of everything.
func growth(s *scene) {
	s.Title = "Growth: more waiters, more names, more locks held"
	s.Text = "A good curve is flat, or falls. Others are measured as far as they come."
	s.growWaiters()
	s.growNames()
	s.growHeld()
}

// upTo returns the sizes that a peer can be measured with.
func upTo(most int, sizes []int) []int {
	return slices.DeleteFunc(slices.Clone(sizes), func(n int) bool { return n > most })
}

const all = 1 << 30

// growWaiters lets more and more goroutines wait for one lock.
func (s *scene) growWaiters() {
	t := s.Table(fmt.Sprintf("**Waiters** of one process, for %v each, with nothing to do in a section. Without passing on each section is a release in Redis and an acquire:", s.each),
		"waiters", "", "time a section", "of the first", "commands a section", "longest wait")
	never := peer{"lock, never passed on", ours(lock.WithMaxHandoffs(0))}
	for _, side := range []struct {
		peer
		most int
	}{{peerOf(us), all}, {peerOf(usFenced), all}, {never, all}, {peerOf(byRueidis), 1000}, {peerOf(byFasterPolls), 100}} {
		first := 0.0
		for _, n := range upTo(side.most, s.waiters) {
			s.progress("%d waiters: %s", n, side.name)
			tally := contend(s.ctx, side.peer, s.url, contention{Name: newName(), Goroutines: n + 1, Each: s.each})
			if tally.sum() == 0 {
				t.Add(n, side.name, "no section", "", "", tally.longestWait())
				continue
			}
			micros := 1e6 / tally.rate()
			if first == 0 {
				first = micros
			}
			t.Add(n, side.name, fmt.Sprintf("%.3g µs", micros), fmt.Sprintf("%.2f", micros/first), fmt.Sprintf("%.3f", tally.commands()), tally.longestWait())
		}
	}
}

// growNames takes and releases more and more names, one after another.
func (s *scene) growNames() {
	t := s.Table(fmt.Sprintf("**Names**: acquire and release by one goroutine that goes around so many names, after each has been used, in %d pairs of rounds of %d with raw commands "+
		"that do the same. What stays behind is beside the first row. With fencing Redis keeps a counter for each name, which is what fencing is:", s.fewerPairs(), s.ops),
		"names", "", "time, of raw", "time", "of raw, of the first point", "heap left", "Redis memory left")
	rdb := s.client(true)
	for i, p := range []peer{peerOf(us), peerOf(usFenced), peerOf(byRueidis)} {
		session, prefix := s.open(p), newName()
		s.useNames(session, newName(), 0, 50*crowd) // else the connections that many goroutines need would count as what is left
		var first, bytes, memory float64
		used := 0
		for _, n := range upTo([]int{all, 100_000, 100_000}[i], s.names) {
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
				fmt.Sprintf("%.0f KiB", (heap()-bytes)/1024), fmt.Sprintf("%.0f KiB", (s.infoNumber(rdb, "memory", "used_memory")-memory)/1024))
		}
	}
}

// useNames takes and releases the names from one number to another, by many goroutines as that is faster.
func (s *scene) useNames(session *session, prefix string, from, to int) {
	var next atomic.Int64
	next.Store(int64(from))
	check(each(crowd, func(int) error {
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

// growHeld takes and releases one lock while the same process holds more and more of them. Only who renews can hold.
func (s *scene) growHeld() {
	t := s.Table(fmt.Sprintf("**Locks held** by the same Locker, TTL %v, while one goroutine acquires and releases one more, in %d pairs of rounds of %d with raw commands:",
		s.holdTTL, s.fewerPairs(), s.ops), "held", "", "time, of raw", "time", "of the first", "raw at the same time")
	for i, p := range []peer{{us, ours(lock.WithTTL(s.holdTTL))}, {byRueidis, rueidislocks(s.holdTTL)}} {
		session, prefix := p.open(s.url, nil), newName()
		var held []releaser
		var first comparison
		for _, n := range upTo([]int{all, 10_000}[i], s.held) {
			for len(held) < n {
				s.progress("%s: %d of %d locks held", p.name, len(held), n)
				held = append(held, must(session.take(s.ctx, fmt.Sprint(prefix, ":", len(held)))))
			}
			c := s.compare(p.name, s.fewerPairs(), on(s.ctx, session.once), on(s.ctx, rawOn(s.client(true))))
			if first.each == 0 {
				first = c
			}
			t.Add(n, p.name, interval(c.time, 3), brief(c.each), fmt.Sprintf("%.2f", float64(c.each)/float64(first.each)), brief(c.other))
		}
		for _, taken := range held {
			check(taken.Release(s.ctx))
		}
		session.close()
	}
}
