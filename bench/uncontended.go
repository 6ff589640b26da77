package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

// pairing is one row: a way to acquire and release a free lock, and its raw baseline.
type pairing struct {
	name, client string
	op, raw      func() error
}

const (
	contextTimeoutClient = "`ContextTimeoutEnabled`"
	defaultClient        = "default"
	cancellable          = "cancellable context"
)

// uncontended compares a cycle on a free lock with the two commands that any lock needs.
func uncontended(s *env) {
	s.Title = "Uncontended: acquire and release of a free lock, one goroutine"
	s.Text = fmt.Sprintf("%d paired rounds of %d operations, in random order. The baseline is raw `SetNX` and "+
		"a compare-and-delete script on the same client; rueidislock uses its own client. Ratios are medians "+
		"with 95 %% intervals. The first row for each client compares raw with itself, to show the noise. "+
		"Allocations are counted for the whole process. %s",
		s.pairs, s.ops, s.instructionsText())
	t := s.Table("", "", "client", "time / raw", "CPU time / raw", "time", "CPU time",
		"allocations", "bytes", "instructions")
	for _, row := range s.pairings() {
		var c comparison
		err := try(func() { c = s.compare(row.name, s.pairs, row.op, row.raw) })
		if stalled(s.ctx, err) {
			t.Add(row.name, row.client, "stalled", "", "", "", "", "", "")
			continue
		}
		check(err)
		heap := s.allocs(row.op)
		t.Add(row.name, row.client, interval(c.time, 3), interval(c.cpu, 2), brief(c.each), brief(c.eachCPU),
			fmt.Sprintf("%.1f", heap.count), fmt.Sprintf("%.0f", heap.bytes), s.instructionsOf(row))
	}
}

// counter is a minimal observer.
func counter(lock.Event) { events.Add(1) }

var events atomic.Int64

// pairings returns the rows: this library on both kinds of client, then the others.
func (s *env) pairings() (rows []pairing) {
	ctx, cancel := context.WithCancel(s.ctx)
	s.Cleanup(cancel)
	for _, client := range []string{contextTimeoutClient, defaultClient} {
		rdb := s.client(client == contextTimeoutClient)
		raw, l, background := rawOn(rdb), lock.New(rdb), context.Background()
		baseline, ours := on(ctx, raw), oursOn(l).once
		with := func(option lock.Option) func() error { return on(ctx, oursOn(l.With(option)).once) }
		rows = append(rows,
			pairing{byHand, client, baseline, baseline},
			pairing{"the `Store` alone", client, on(ctx, storeOnce(rdb)), baseline},
			pairing{"background context", client, on(background, ours), on(background, raw)},
			pairing{cancellable, client, on(ctx, ours), baseline},
			pairing{"the same, `WithFencing`", client, with(lock.WithFencing()), baseline},
			pairing{"the same, `WithOwner`", client, with(lock.WithOwner("api-7/4711 v1.2.3")), baseline},
			pairing{"the same, `WithObserver`: a counter", client, with(lock.WithObserver(counter)), baseline},
			pairing{"`Do`", client, on(ctx, func(ctx context.Context, name string) error {
				return l.Do(ctx, name, func(context.Context) error { return nil })
			}), baseline})
	}
	rdb, traced := s.client(true), s.client(true)
	traced.AddHook(tracing{})
	rows = append(rows,
		pairing{"`WithFencing`, against a raw script with INCR", contextTimeoutClient,
			on(ctx, oursOn(lock.New(rdb, lock.WithFencing())).once), on(ctx, rawFencedOn(rdb))},
		pairing{"tracing hook, against raw with the hook", contextTimeoutClient,
			on(ctx, oursOn(lock.New(traced)).once), on(ctx, rawOn(traced))})
	for _, p := range slices.Concat(others, []peer{{byGoZero, openGoZero}}) {
		client := contextTimeoutClient
		if p.name == byRueidis {
			client = "rueidis"
		}
		rows = append(rows, pairing{p.name, client, limited(ctx, s.open(p)), rows[0].raw})
	}
	return rows
}

// rawFencedOn acquires a lock and a fence in one script, and releases the lock.
func rawFencedOn(rdb *redis.Client) func(ctx context.Context, name string) error {
	acquire := redis.NewScript(`
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then
  return redis.call('INCR', KEYS[2])
end
return 0`)
	return func(ctx context.Context, name string) error {
		token := uuid.NewString()
		if err := acquire.Run(ctx, rdb, []string{name, name + ":fence"}, token, ttl.Milliseconds()).Err(); err != nil {
			return err
		}
		return compareAndDelete.Run(ctx, rdb, []string{name}, token).Err()
	}
}

// tracing imitates a tracing hook. For each command, it derives a context and records the
// name, duration and error.
type tracing struct{}

type span struct {
	name  string
	began time.Time
	took  time.Duration
	err   error
}

func (tracing) DialHook(next redis.DialHook) redis.DialHook { return next }

func (tracing) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		s := &span{name: cmd.FullName() + fmt.Sprint(cmd.Args()...), began: time.Now()}
		s.err = next(context.WithValue(ctx, tracing{}, s), cmd)
		s.took = time.Since(s.began)
		return s.err
	}
}

func (tracing) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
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

// storeOnce acquires and releases a free lock through the Store alone, without a lease, a
// watchdog or a Lock.
func storeOnce(rdb *redis.Client) func(ctx context.Context, name string) error {
	s := lock.NewStore(rdb)
	return func(ctx context.Context, name string) error {
		key, token := driver.Key{Lock: "lock:" + name}, uuid.NewString()
		if _, err := s.Acquire(ctx, driver.AcquireRequest{Key: key, Token: token, TTL: ttl}); err != nil {
			return err
		}
		_, err := s.Release(ctx, driver.ReleaseRequest{Key: key, Token: token, TTL: ttl, From: name})
		return err
	}
}
