package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock"
)

// uncontended compares a cycle on a free lock with the two commands that any lock needs.
func uncontended(s *env) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	t := s.Table(fmt.Sprintf("One goroutine, %d paired rounds of %d cycles:", s.pairs, s.ops),
		"Library", "Time relative to raw", "Allocations", "Bytes allocated")
	row := func(name string, op, raw func() error) {
		c, heap := s.compare(s.pairs, op, raw), s.allocs(op)
		t.Add(name, ratio(c), fmt.Sprintf("%.0f", heap.count), fmt.Sprintf("%.0f", heap.bytes))
	}
	withDeadline := func(once func(context.Context, string) error) func() error {
		return on(ctx, func(ctx context.Context, name string) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return once(ctx, name)
		})
	}
	raw := on(ctx, rawOn(s.client(true)))
	row("raw (noise check)", raw, raw)
	row(us, on(ctx, s.open(peerOf(us)).once), raw)
	row(usFenced, on(ctx, s.open(peerOf(usFenced)).once), raw)
	rdb := s.client(false)
	once := oursOn(lock.New(rdb, lock.WithTTL(ttl))).once
	row("lock, default client", on(ctx, once), on(ctx, rawOn(rdb)))
	row("lock, default client, 1s deadline", withDeadline(once), withDeadline(rawOn(rdb)))
	for _, p := range slices.Concat(others, []peer{{byGoZero, openGoZero}}) {
		err := try(func() { row(label(p.name), limited(ctx, s.open(p)), raw) })
		if stalled(s.ctx, err) {
			t.Add(label(p.name), "stalled", "", "")
			continue
		}
		check(err)
	}
}

// limited returns an operation that is cancelled if the peer stalls. It reuses one
// context without a deadline, because a new context or a deadline would slow some peers.
func limited(ctx context.Context, s *session) func() error {
	const share = 100 // operations per context
	n, stop, within, name := 0, func() {}, ctx, newName()
	return func() error {
		if n%share == 0 {
			stop()
			var cancel func()
			within, cancel = context.WithCancel(ctx)
			timer := time.AfterFunc(stallTimeout, cancel)
			stop = func() {
				timer.Stop()
				cancel()
			}
		}
		n++
		return s.once(within, name)
	}
}
