package main

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

// holding measures what held locks cost, each number of them in a child that does nothing else.
func holding(s *scene) {
	s.Title = "Holding: many locks, one Locker"
	s.Text = fmt.Sprintf("TTL %v, held for %v in a process of their own. Bytes are the heap without the names and the slice of handles, which are the benchmark's; "+
		"with less than 100 locks they would tell of the client's buffers only. The last column leaves out the bare key and token too. "+
		"CPU is of one core, the server's by its own account. Lateness is measured in a second run of half the time, by a Store in between: "+
		"when a renewal is sent, against a third of the TTL after the last confirmed send; most are sent early.", s.holdTTL, s.hold)
	t := s.Table("", "locks", "lost", "goroutines before, median, most", "client CPU", "server CPU", "renewals a second", "late p50, p99, max", "bytes a lock", "over key and token")
	for _, n := range s.locks {
		h, late := s.inChild(n, s.hold, false), s.inChild(n, max(s.hold/2, s.holdTTL), true)
		row := []any{n, h.Lost + late.Lost, fmt.Sprintf("%d, %d, %d", h.Before, h.Usual, h.Most), fmt.Sprintf("%.2f %%", 100*h.CPU), fmt.Sprintf("%.2f %%", 100*h.ServerCPU),
			fmt.Sprintf("%.1f", h.Renewals), fmt.Sprintf("%s, %s, %s", brief(at(late.Late, 0.5)), brief(at(late.Late, 0.99)), brief(at(late.Late, 1)))}
		if over := h.Bytes - h.Bare; n < 100 { // what a Locker needs anyway is more
			t.Add(append(row, "", "")...)
		} else {
			t.Add(append(row, fmt.Sprintf("%.0f", h.Bytes), fmt.Sprintf("%.0f", over))...)
		}
	}
}

// inChild holds n locks in a child. What tells how late renewals are costs something too, so it has a run of its own.
func (s *scene) inChild(n int, hold time.Duration, timed bool) held {
	s.progress("%d locks, for %v", n, hold)
	j := job{URL: s.url, Hold: &holdJob{Locks: n, TTL: s.holdTTL, Hold: hold, Timed: timed}}
	return must(resultOf[held](j.command(s.ctx)))
}

// holdJob is what a child does that holds locks.
type holdJob struct {
	Locks     int
	TTL, Hold time.Duration
	Timed     bool // tell how late renewals are
}

// held is what a child tells.
type held struct {
	Lost                int
	Bytes, Bare         float64 // a lock; what its key and its token have
	Before, Usual, Most int     // goroutines: before any lock, at the median, and at most
	CPU, ServerCPU      float64 // of one core
	Renewals            float64 // a second
	Late                []time.Duration
}

const (
	tokenBytes = 36 // of a UUID
	keyPrefix  = "lock:"
)

func (j holdJob) run(s *scene) any {
	rdb := s.client(true)
	store := lock.NewStore(rdb)
	late := &lateStore{Store: store, third: j.TTL / 3, sent: map[string]time.Time{}}
	if j.Timed {
		store = late
	}
	l := lock.NewWithStore(store, lock.WithTTL(j.TTL))
	var h held
	names, locks := make([]string, j.Locks), make([]*lock.Lock, j.Locks)
	prefix := newName()
	for i := range names {
		names[i] = fmt.Sprint(prefix, ":", i)
		h.Bare += float64(len(keyPrefix)+len(names[i])+tokenBytes) / float64(j.Locks)
	}
	check(repeat(100, on(s.ctx, oursOn(l).once))) // warm-up
	before := heap()
	h.Before = runtime.NumGoroutine()
	for i, name := range names {
		locks[i] = must(l.Acquire(s.ctx, name))
	}
	bytes := heap() - before
	s.observe(rdb, j.Hold, &h)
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
	for i := range 101 { // percentiles
		h.Late = append(h.Late, at(late.late, float64(i)/100))
	}
	return h
}

// observe looks at the process and the server while time passes.
func (s *scene) observe(rdb *redis.Client, d time.Duration, h *held) {
	used := func() (at time.Time, cpu time.Duration, server, scripts float64) {
		stats := field(must(rdb.Info(s.ctx, "commandstats").Result()), "cmdstat_evalsha")
		must(fmt.Sscanf(stats, "calls=%f,", &scripts))
		return time.Now(), cpuTime(), s.infoNumber(rdb, "cpu", "used_cpu_user") + s.infoNumber(rdb, "cpu", "used_cpu_sys"), scripts
	}
	from, cpu, server, scripts := used()
	var goroutines []time.Duration // numbers, in the type that has quantiles here
	for time.Since(from) < d {
		goroutines = append(goroutines, time.Duration(runtime.NumGoroutine()))
		time.Sleep(50 * time.Millisecond)
	}
	to, cpuThen, serverThen, scriptsThen := used()
	h.Usual, h.Most = int(at(goroutines, 0.5)), int(at(goroutines, 1))
	took := to.Sub(from).Seconds()
	h.CPU, h.ServerCPU, h.Renewals = (cpuThen-cpu).Seconds()/took, (serverThen-server)/took, (scriptsThen-scripts)/took
}

// lateStore tells how late renewals are sent: after a third of the TTL since the last confirmed send.
type lateStore struct {
	driver.Store
	third time.Duration

	mu   sync.Mutex           // guards all below
	sent map[string]time.Time // by token
	late []time.Duration
}

func (s *lateStore) confirmed(token string, sent time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent[token] = sent
}

// Acquire notes when the lease began.
func (s *lateStore) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	sent := time.Now()
	reply, err := s.Store.Acquire(ctx, r)
	if err == nil {
		s.confirmed(r.Token, sent)
	}
	return reply, err
}

// Renew notes how late it is, and when it was confirmed.
func (s *lateStore) Renew(ctx context.Context, rs []driver.RenewRequest, done func(i int, r driver.RenewReply, err error)) {
	sent := time.Now()
	s.mu.Lock()
	for _, r := range rs {
		s.late = append(s.late, max(sent.Sub(s.sent[r.Token])-s.third, 0))
	}
	s.mu.Unlock()
	s.Store.Renew(ctx, rs, func(i int, r driver.RenewReply, err error) {
		if err == nil {
			s.confirmed(rs[i].Token, sent)
		}
		done(i, r, err)
	})
}
