package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bsm/redislock"

	"github.com/lock/lock"
)

const (
	transferClients   = 3
	transferMaxWait   = 5 * time.Second
	transferRoundTrip = time.Millisecond
)

// doAllFunc runs fn while it holds the locks at all keys.
type doAllFunc func(ctx context.Context, keys []string, fn func(context.Context) error) error

// transferLoad is a workload in which each call locks two accounts.
type transferLoad struct {
	accounts int
	rate     int // calls per second, for all clients
	hold     time.Duration
	stuck    bool // a crashed holder has the account that sorts last
	shared   bool // every call needs the account that sorts last
}

// transfers compares DoAll with bsm/redislock's ObtainMulti under contention.
func transfers(s *env) {
	length := s.run * 10 / 3 // 15 s by default
	var lockers, pollers []doAllFunc
	server := s.delayed(s.url, transferRoundTrip)
	for range transferClients {
		l := lock.New(s.clientAt(server, true), lock.WithTTL(ttl), lock.WithMaxWait(transferMaxWait),
			lock.WithKey(func(name string) string { return name }))
		lockers, pollers = append(lockers, l.DoAll), append(pollers, obtainMulti(s.clientAt(server, true)))
	}
	title := fmt.Sprintf("Failed calls and 99th percentile of the wait, with %d clients, %v round trips "+
		"and a wait limit of %v, in runs of %v:", transferClients, transferRoundTrip, transferMaxWait, length)
	t := s.Table(title, "Accounts", "Calls per second", "Hold", "Last account", us, label(byFastPolls))
	for _, w := range []transferLoad{
		{accounts: 100, rate: 150, hold: 5 * time.Millisecond},
		{accounts: 100, rate: 150, hold: 5 * time.Millisecond, stuck: true},
		{accounts: 10, rate: 7, hold: 200 * time.Millisecond},
		{accounts: 20, rate: 90, hold: 50 * time.Millisecond},
		{accounts: 10_001, rate: 130, hold: 5 * time.Millisecond, shared: true},
	} {
		last := "ordinary"
		if w.stuck {
			last = "crashed holder"
		} else if w.shared {
			last = "in every call"
		}
		s.progress("%d accounts, the last: %s", w.accounts, last)
		t.Add(w.accounts, w.rate, w.hold, last,
			must(w.run(s.ctx, lockers, s.accountKeys(w), length)),
			must(w.run(s.ctx, pollers, s.accountKeys(w), length)))
	}
}

func obtainMulti(rdb redislock.RedisClient) doAllFunc {
	l, o := redislock.New(rdb), &redislock.Options{RetryStrategy: redislock.LinearBackoff(5 * time.Millisecond)}
	return func(ctx context.Context, keys []string, fn func(context.Context) error) error {
		limited, cancel := context.WithTimeout(ctx, transferMaxWait)
		defer cancel()
		lk, err := l.ObtainMulti(limited, keys, ttl, o)
		if err != nil {
			return err
		}
		return errors.Join(fn(ctx), lk.Release(ctx))
	}
}

// accountKeys returns new keys in sorted order, and sets the crashed holder's, if any.
func (s *env) accountKeys(w transferLoad) []string {
	prefix, keys := newName(), make([]string, w.accounts)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s:%05d", prefix, i)
	}
	if w.stuck {
		check(s.client(true).Set(s.ctx, keys[len(keys)-1], "crashed", time.Hour).Err())
	}
	return keys
}

// pick returns two different accounts.
func (w transferLoad) pick(random *rand.Rand) (from, to int) {
	from = w.accounts - 1
	if !w.shared {
		from = random.IntN(w.accounts)
	}
	return from, (from + 1 + random.IntN(w.accounts-1)) % w.accounts
}

// run starts calls on a Poisson schedule that is the same in every run. It formats the
// failures and the 99th percentile of the wait, for calls that need no stuck account.
func (w transferLoad) run(
	ctx context.Context, clients []doAllFunc, keys []string, length time.Duration,
) (string, error) {
	var (
		wg      sync.WaitGroup
		overlap atomic.Bool
		mu      sync.Mutex // guards waits and failed
		waits   []time.Duration
		failed  int
	)
	inside := make([]atomic.Int32, w.accounts)
	call := func(doAll doAllFunc, from, to int, due time.Time) {
		stuck := w.stuck && max(from, to) == w.accounts-1
		var wait time.Duration
		err := doAll(ctx, []string{keys[from], keys[to]}, func(context.Context) error {
			wait = time.Since(due)
			if max(inside[from].Add(1), inside[to].Add(1)) > 1 || stuck {
				overlap.Store(true)
			}
			time.Sleep(w.hold)
			inside[from].Add(-1)
			inside[to].Add(-1)
			return nil
		})
		if stuck {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failed++
			wait = cmp.Or(wait, time.Since(due))
		}
		waits = append(waits, wait)
	}

	clock := newAlarm()
	defer clock.Close()
	random, start := rand.New(rand.NewPCG(0, 0)), time.Now()
	for at := time.Duration(0); at < length && ctx.Err() == nil; {
		doAll, due := clients[random.IntN(len(clients))], start.Add(at)
		from, to := w.pick(random)
		clock.sleepUntil(due)
		wg.Go(func() { call(doAll, from, to, due) })
		at += time.Duration(random.ExpFloat64() * float64(time.Second) / float64(w.rate))
	}
	wg.Wait()
	if overlap.Load() {
		return "", errors.New("an account had two holders at once")
	}
	return fmt.Sprintf("%d of %d, %s", failed, len(waits), brief(quantile(waits, 0.99))), ctx.Err()
}
