package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

const (
	busyHeld = 10              // locks of each kind
	busyTTL  = 3 * time.Second // short, because a 30 s lease survives every load tried here
)

// busy compares locks with plain renewal loops under CPU starvation. A plain loop
// sleeps for a third of the TTL, then renews its key with one script.
func busy(s *env) {
	lasts := min(s.holdTTL, 5*busyTTL)
	caption := fmt.Sprintf("Leases kept out of %d, after %v on one core with a TTL of %v:",
		busyHeld, lasts, busyTTL)
	t := s.Table(caption, "CPU-bound goroutines", "Plain renewal loop",
		"lock, default client", "lock, `ContextTimeoutEnabled`")
	for _, n := range s.busy {
		s.progress("%d CPU-bound goroutines", n)
		j := job{URL: s.url, Busy: &busyJob{n, lasts}}
		kept := must(resultOf[busyResult](j.command(s.ctx, "taskset", "-c", "0")))
		t.Add(n, kept.Plain, kept.Default, kept.Inline)
	}
}

type busyJob struct {
	Compute int
	Lasts   time.Duration
}

type busyResult struct{ Plain, Default, Inline int }

func (j *busyJob) run(s *env) any {
	var held [2][]*lock.Lock
	for i := range held {
		l := lock.New(s.client(i == 1), lock.WithTTL(busyTTL))
		for range busyHeld {
			held[i] = append(held[i], must(l.Acquire(s.ctx, newName())))
		}
	}
	plain, rdb := make(chan error, busyHeld), s.client(true)
	for range busyHeld {
		go func() { plain <- plainRenewalLoop(s.ctx, rdb, newName(), j.Lasts) }()
	}
	for range j.Compute {
		go compute()
	}
	var r busyResult
	for range busyHeld {
		if <-plain == nil {
			r.Plain++
		}
	}
	for i, kept := range []*int{&r.Default, &r.Inline} {
		for _, lk := range held[i] {
			if lk.Valid() {
				*kept++
			}
		}
	}
	return r
}

// plainRenewalLoop renews a key the way a hand-written loop would.
func plainRenewalLoop(ctx context.Context, rdb *redis.Client, name string, lasts time.Duration) error {
	expire := redis.NewScript(`return redis.call('PEXPIRE', KEYS[1], ARGV[1])`)
	if err := rdb.Set(ctx, name, "", busyTTL).Err(); err != nil {
		return err
	}
	for end := time.Now().Add(lasts); time.Now().Before(end); {
		time.Sleep(busyTTL / 3)
		n, err := expire.Run(ctx, rdb, []string{name}, busyTTL.Milliseconds()).Int()
		if err == nil && n != 1 {
			err = errors.New("the key is gone")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// compute spins and allocates without yielding.
func compute() {
	var block []byte
	for x := 0; ; x++ {
		if x%100_000 == 0 {
			block = make([]byte, 1024)
		}
		block[x%1024]++
	}
}
