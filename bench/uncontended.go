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

// pairing is one row: a way to take and release a free lock, and the raw commands that it is compared with.
type pairing struct {
	name, client string
	op, raw      func() error
}

const (
	obeying     = "`ContextTimeoutEnabled`"
	plain       = "default"
	cancellable = "cancellable context"
)

// uncontended compares acquire and release of a free lock with the two commands that nobody can do without.
func uncontended(s *scene) {
	s.Title = "Uncontended: acquire and release of a free lock, one goroutine"
	s.Text = fmt.Sprintf("%d pairs of rounds of %d operations, in random order: this one and raw `SetNX` with a compare-and-delete "+
		"script, on the same client (but rueidislock, which brings its own). Ratios are the median of the pairs with its 95 %% "+
		"interval; the first row of each client is raw beside itself, which is the noise. Allocations are counted in the whole process. %s",
		s.pairs, s.ops, s.instructionsText())
	t := s.Table("", "", "client", "time, of raw", "CPU time, of raw", "time", "CPU time", "allocations", "bytes", "instructions")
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

// counter is the least that an observer does.
func counter(lock.Event) { events.Add(1) }

var events atomic.Int64

// pairings are the rows: ours on both kinds of clients, and the others.
func (s *scene) pairings() (rows []pairing) {
	ctx, cancel := context.WithCancel(s.ctx)
	s.Cleanup(cancel)
	for _, client := range []string{obeying, plain} {
		rdb := s.client(client == obeying)
		raw, l, background := rawOn(rdb), lock.New(rdb), context.Background()
		beside, ours := on(ctx, raw), oursOn(l).once
		rows = append(rows,
			pairing{byHand, client, beside, beside},
			pairing{"the `Store` alone", client, on(ctx, storeOnce(rdb)), beside},
			pairing{"background context", client, on(background, ours), on(background, raw)},
			pairing{cancellable, client, on(ctx, ours), beside},
			pairing{"the same, `WithFencing`", client, on(ctx, oursOn(l.With(lock.WithFencing())).once), beside},
			pairing{"the same, `WithOwner`", client, on(ctx, oursOn(l.With(lock.WithOwner("api-7/4711 v1.2.3"))).once), beside},
			pairing{"the same, `WithObserver`: a counter", client, on(ctx, oursOn(l.With(lock.WithObserver(counter))).once), beside},
			pairing{"`Do`", client, on(ctx, func(ctx context.Context, name string) error {
				return l.Do(ctx, name, func(context.Context) error { return nil })
			}), beside})
	}
	rdb, traced := s.client(true), s.client(true)
	traced.AddHook(tracing{})
	rows = append(rows,
		pairing{"`WithFencing`, of a raw script with INCR", obeying, on(ctx, oursOn(lock.New(rdb, lock.WithFencing())).once), on(ctx, rawFencedOn(rdb))},
		pairing{"under a hook that traces, of raw under it", obeying, on(ctx, oursOn(lock.New(traced)).once), on(ctx, rawOn(traced))})
	for _, p := range slices.Concat(others, []peer{{byGoZero, openGoZero}}) {
		client := obeying
		if p.name == byRueidis {
			client = "rueidis"
		}
		rows = append(rows, pairing{p.name, client, limited(ctx, s.open(p)), rows[0].raw})
	}
	return rows
}

// rawFencedOn takes a lock and a number in one script, and releases it.
func rawFencedOn(rdb *redis.Client) func(ctx context.Context, name string) error {
	take := redis.NewScript(`
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then
  return redis.call('INCR', KEYS[2])
end
return 0`)
	return func(ctx context.Context, name string) error {
		token := uuid.NewString()
		if err := take.Run(ctx, rdb, []string{name, name + ":fence"}, token, ttl.Milliseconds()).Err(); err != nil {
			return err
		}
		return compareAndDelete.Run(ctx, rdb, []string{name}, token).Err()
	}
}

// tracing is a hook that does for each command about what those do that record spans: it derives a context, writes down the command's name
// and its time, and looks at the error.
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

// limited returns an operation that ends if the peer stalls. A context for each, or one with a deadline, would make a
// difference to some.
func limited(ctx context.Context, s *session) func() error {
	const share = 100 // operations with a context
	n, stop, within, name := 0, func() {}, ctx, newName()
	return func() error {
		if n%share == 0 {
			stop()
			var cancel func()
			within, cancel = context.WithCancel(ctx)
			timer := time.AfterFunc(patience, cancel)
			stop = func() {
				timer.Stop()
				cancel()
			}
		}
		n++
		return s.once(within, name)
	}
}

// storeOnce takes and releases a free lock by the Store alone, without a lease, a watchdog or a Lock.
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
