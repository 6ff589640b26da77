package main

import (
	"fmt"
	"runtime"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// holding measures the cost of held locks, with a dedicated child process for each count.
func holding(s *env) {
	caption := fmt.Sprintf("One `Locker` holds locks for one TTL of %v; CPU is a share of one core:", s.holdTTL)
	t := s.Table(caption, "Locks", "Lost", "Client CPU", "Redis CPU", "Heap bytes per lock", "Peak goroutines")
	for _, n := range s.locks {
		s.progress("%d locks", n)
		h := must(resultOf[held](job{URL: s.url, Hold: &holdJob{n, s.holdTTL}}.command(s.ctx)))
		t.Add(n, h.Lost, fmt.Sprintf("%.1f%%", 100*h.CPU), fmt.Sprintf("%.1f%%", 100*h.ServerCPU),
			fmt.Sprintf("%.0f", h.Bytes), h.Peak)
	}
}

// holdJob makes a child hold locks for one TTL.
type holdJob struct {
	Locks int
	TTL   time.Duration
}

// held is the result of a holdJob.
type held struct {
	Lost           int
	Bytes          float64 // per lock
	Peak           int     // goroutines
	CPU, ServerCPU float64 // share of one core
}

func (j holdJob) run(s *env) (h held) {
	rdb := s.client(true)
	l := lock.New(rdb, lock.WithTTL(j.TTL))
	names, locks := make([]string, j.Locks), make([]*lock.Lock, j.Locks)
	prefix := newName()
	for i := range names {
		names[i] = fmt.Sprint(prefix, ":", i)
	}
	check(repeat(100, on(s.ctx, oursOn(l).once))) // warm-up
	before := heap()
	for i, name := range names {
		locks[i] = must(l.Acquire(s.ctx, name))
	}
	bytes := heap() - before
	s.observe(rdb, j.TTL, &h)
	h.Bytes = max(bytes, heap()-before) / float64(j.Locks)
	for _, lk := range locks {
		if !lk.Valid() {
			h.Lost++
		} else {
			check(lk.Release(s.ctx))
		}
	}
	runtime.KeepAlive(names)
	check(l.Wait(s.ctx))
	return h
}

// observe samples the process and the server for d.
func (s *env) observe(rdb *redis.Client, d time.Duration, h *held) {
	from, cpu, server := time.Now(), cpuTime(), s.serverCPU(rdb)
	for time.Since(from) < d {
		h.Peak = max(h.Peak, runtime.NumGoroutine())
		time.Sleep(50 * time.Millisecond)
	}
	took := time.Since(from).Seconds()
	h.CPU = (cpuTime() - cpu).Seconds() / took
	h.ServerCPU = (s.serverCPU(rdb) - server) / took
}
