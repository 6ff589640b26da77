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

// holding measures the cost of held locks, with a dedicated child process for each count.
func holding(s *env) {
	s.Title = "Holding: many locks, one Locker"
	s.Text = fmt.Sprintf("TTL %v, held for %v in a dedicated process. Bytes are heap bytes, excluding the "+
		"benchmark's names and slice of handles. They are omitted below 100 locks, where the client's "+
		"buffers dominate. The last column also excludes the key and token. CPU is a share of one core, "+
		"and the server reports its own. A wrapping Store measures lateness in a second run of half the "+
		"length: how long after a third of the TTL, counted from the last confirmed send, each renewal "+
		"is sent. Most are early.", s.holdTTL, s.hold)
	t := s.Table("", "locks", "lost", "goroutines before, median, max", "client CPU", "server CPU",
		"renewals/s", "late p50, p99, max", "bytes per lock", "beyond key and token")
	for _, n := range s.locks {
		h, late := s.inChild(n, s.hold, false), s.inChild(n, max(s.hold/2, s.holdTTL), true)
		row := []any{
			n, h.Lost + late.Lost, fmt.Sprintf("%d, %d, %d", h.Before, h.Median, h.Peak),
			fmt.Sprintf("%.2f %%", 100*h.CPU), fmt.Sprintf("%.2f %%", 100*h.ServerCPU),
			fmt.Sprintf("%.1f", h.Renewals),
			fmt.Sprintf("%s, %s, %s",
				brief(quantile(late.Late, 0.5)), brief(quantile(late.Late, 0.99)), brief(quantile(late.Late, 1))),
		}
		if over := h.Bytes - h.Bare; n < 100 { // the Locker's fixed cost dominates
			t.Add(append(row, "", "")...)
		} else {
			t.Add(append(row, fmt.Sprintf("%.0f", h.Bytes), fmt.Sprintf("%.0f", over))...)
		}
	}
}

// inChild holds n locks in a child. Timing renewals adds overhead, so it needs a separate
// run.
func (s *env) inChild(n int, hold time.Duration, timed bool) held {
	s.progress("%d locks, for %v", n, hold)
	j := job{URL: s.url, Hold: &holdJob{Locks: n, TTL: s.holdTTL, Hold: hold, Timed: timed}}
	return must(resultOf[held](j.command(s.ctx)))
}

// holdJob makes a child hold locks.
type holdJob struct {
	Locks     int
	TTL, Hold time.Duration
	Timed     bool // measure how late renewals are
}

// held is the result of a holdJob.
type held struct {
	Lost                 int
	Bytes, Bare          float64 // per lock: in total, and for the key and token alone
	Before, Median, Peak int     // goroutines: before any lock, median, and peak
	CPU, ServerCPU       float64 // share of one core
	Renewals             float64 // per second
	Late                 []time.Duration
}

const (
	tokenBytes = 36 // of a UUID
	keyPrefix  = "lock:"
)

func (j holdJob) run(s *env) any {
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
		h.Late = append(h.Late, quantile(late.late, float64(i)/100))
	}
	return h
}

// observe samples the process and the server for d.
func (s *env) observe(rdb *redis.Client, d time.Duration, h *held) {
	used := func() (at time.Time, cpu time.Duration, server, scripts float64) {
		stats := field(must(rdb.Info(s.ctx, "commandstats").Result()), "cmdstat_evalsha")
		must(fmt.Sscanf(stats, "calls=%f,", &scripts))
		return time.Now(), cpuTime(), s.serverCPU(rdb), scripts
	}
	from, cpu, server, scripts := used()
	var goroutines []time.Duration // counts, stored as Durations to reuse quantile
	for time.Since(from) < d {
		goroutines = append(goroutines, time.Duration(runtime.NumGoroutine()))
		time.Sleep(50 * time.Millisecond)
	}
	to, cpuThen, serverThen, scriptsThen := used()
	h.Median, h.Peak = int(quantile(goroutines, 0.5)), int(quantile(goroutines, 1))
	took := to.Sub(from).Seconds()
	h.CPU = (cpuThen - cpu).Seconds() / took
	h.ServerCPU = (serverThen - server) / took
	h.Renewals = (scriptsThen - scripts) / took
}

// lateStore measures how late renewals are. One is due a third of the TTL after the last
// confirmed send.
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

// Acquire records when the lease began.
func (s *lateStore) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	sent := time.Now()
	reply, err := s.Store.Acquire(ctx, r)
	if err == nil {
		s.confirmed(r.Token, sent)
	}
	return reply, err
}

// Renew records each renewal's lateness and, on success, its send time.
func (s *lateStore) Renew(
	ctx context.Context, rs []driver.RenewRequest, done func(i int, r driver.RenewReply, err error),
) {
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
