package main

import (
	"context"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

func nothing(context.Context) error { return nil }

var deleteEach = redis.NewScript(`
for _, key in ipairs(KEYS) do
  if redis.call('GET', key) == ARGV[1] then
    redis.call('DEL', key)
  end
end
return 1
`)

// family compares DoAll, semaphores and read-write locks with a single lock.
func family(s *env) {
	rdb := s.client(true)
	do := func(l *lock.Locker) func() error {
		name := newName()
		return func() error { return l.Do(s.ctx, name, nothing) }
	}
	l := lock.New(rdb, lock.WithTTL(ttl))
	t := s.Table("", "Uncontended operation", "Time relative to `Do` on one lock")
	row := func(name string, op func() error) {
		t.Add(name, ratio(s.compare(s.fewerPairs(), op, do(l))))
	}
	row("`DoAll`, 3 names", s.doAll(l, 3))
	row("`DoAll`, 100 names", s.doAll(l, 100))
	row("Raw commands, 100 names", s.rawAll(rdb, 100))
	row("Semaphore of 10 permits", do(semaphore.New(rdb, 10, lock.WithTTL(ttl))))
	read, write := rwlock.New(rdb, lock.WithTTL(ttl))
	row("Read lock", do(read))
	row("Write lock", do(write))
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
