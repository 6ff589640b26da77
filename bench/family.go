package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/semaphore"
)

// bySemaphore names a semaphore with four permits.
const bySemaphore = "semaphore of 4"

var semaphorePeer = peer{bySemaphore, func(url string, w *wire) *session {
	rdb := goRedis(url, w)
	return oursOn(semaphore.New(rdb, 4, lock.WithTTL(ttl))).closing(rdb)
}}

// closing returns s, changed to close rdb too.
func (s *session) closing(rdb *redis.Client) *session {
	wait := s.close
	s.close = func() {
		wait()
		_ = rdb.Close()
	}
	return s
}

func nothing(context.Context) error { return nil }

var deleteEach = redis.NewScript(`
for _, key in ipairs(KEYS) do
  if redis.call('GET', key) == ARGV[1] then
    redis.call('DEL', key)
  end
end
return 1
`)

// family compares DoAll, semaphores, Once and Handover with a single lock.
func family(s *env) {
	s.Title = "DoAll, semaphores, Once and Handover"
	s.Text = fmt.Sprintf("%d paired rounds of %d operations, in random order. The baseline is `Do` on one "+
		"free lock, on the same client.", s.fewerPairs(), s.ops)
	rdb, ctx := s.client(true), s.ctx
	l := lock.New(rdb)
	one := on(ctx, func(ctx context.Context, name string) error { return l.Do(ctx, name, nothing) })
	semaphoreOf := func(n int) func() error {
		return on(ctx, oursOn(semaphore.New(rdb, n)).once)
	}
	done := newName()
	check(l.Once(ctx, done, time.Hour, nothing))
	t := s.Table("", "", "time / `Do`", "CPU time / `Do`", "time")
	for _, row := range []struct {
		name string
		op   func() error
	}{
		{"a free semaphore, n = 10", semaphoreOf(10)},
		{"a free semaphore, n = 1000", semaphoreOf(1000)},
		{"`DoAll` of 3 free names", s.doAll(l, 3)},
		{"`DoAll` of 100 free names", s.doAll(l, 100)},
		{"a pipeline of 100 `SET NX`, and a script that compares and deletes 100 keys", s.rawAll(rdb, 100)},
		{"`Once`, already done", func() error {
			if err := l.Once(ctx, done, time.Hour, nothing); !errors.Is(err, lock.ErrDone) {
				return fmt.Errorf("not done: %w", err)
			}
			return nil
		}},
		{"`Handover`, `Resume` and `Release`", on(ctx, func(ctx context.Context, name string) error {
			lk, err := l.Acquire(ctx, name)
			if err != nil {
				return err
			}
			ticket, err := lk.Handover(ctx)
			if err != nil {
				return err
			}
			if lk, err = l.Resume(ctx, ticket); err != nil {
				return err
			}
			return lk.Release(ctx)
		})},
	} {
		c := s.compare(row.name, s.fewerPairs(), row.op, one)
		t.Add(row.name, interval(c.time, 2), interval(c.cpu, 2), brief(c.each))
	}
	s.semaphoreContention()
}

// doAll returns an operation that acquires and releases n free locks together.
func (s *env) doAll(l *lock.Locker, n int) func() error {
	names := make([]string, n)
	for i := range names {
		names[i] = newName()
	}
	return func() error { return l.DoAll(s.ctx, names, nothing) }
}

// rawAll is doAll with raw commands: a pipeline of SET NX, and one script.
func (s *env) rawAll(rdb *redis.Client, n int) func() error {
	names := make([]string, n)
	for i := range names {
		names[i] = newName()
	}
	return func() error {
		_, err := rdb.Pipelined(s.ctx, func(p redis.Pipeliner) error {
			for _, name := range names {
				p.SetArgs(s.ctx, name, "token", redis.SetArgs{Mode: "NX", TTL: ttl})
			}
			return nil
		})
		if err != nil {
			return err
		}
		return deleteEach.Run(s.ctx, rdb, names, "token").Err()
	}
}

// semaphoreContention has 16 processes compete for a lock, and for a semaphore with four
// permits.
func (s *env) semaphoreContention() {
	const n = 16
	t := s.Table(fmt.Sprintf("%d processes, 1 ms of work, %v:", n, s.each),
		"", "cycles/s", "commands per cycle", "longest wait")
	for _, p := range []peer{peerOf(us), semaphorePeer} {
		k := contention{Name: newName(), Goroutines: 1, Each: s.each, Work: time.Millisecond}
		all := s.inProcesses(n, s.url, contendJob{p.name, k})
		t.Add(p.name, fmt.Sprintf("%.0f", all.rate()), fmt.Sprintf("%.1f", all.commands()), all.longestWait())
	}
}
