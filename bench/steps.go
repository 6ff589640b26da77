package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

// The instants that delimit the steps of a handoff between processes.
const (
	released     = iota // Release was called
	sent                // its command is about to be sent
	received            // the waiter's process received the message
	tried               // the waiter's command is about to be sent
	granted             // its reply arrived
	unsubscribed        // the waiter unsubscribed
	returned            // its Acquire returned
	instants
)

var stepNames = [instants]string{
	sent:         "Release, up to its command",
	received:     "the script, and the message to the waiter's process",
	tried:        "from the goroutine that reads messages to the one that waits",
	granted:      "the round trip of the waiter's command",
	unsubscribed: "unsubscribing",
	returned:     "the lease, the Lock and its context",
}

// stopwatch is a Store that records when it is called.
type stopwatch struct {
	driver.Store
	at *[instants]atomic.Int64 // of the last handoff, in nanoseconds since the program began
}

func (s stopwatch) mark(i int) { s.at[i].Store(int64(time.Since(began))) }

func (s stopwatch) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	s.mark(sent)
	return s.Store.Release(ctx, r)
}

func (s stopwatch) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	s.mark(tried)
	defer s.mark(granted)
	return s.Store.Acquire(ctx, r)
}

func (s stopwatch) Listen(ctx context.Context, k driver.Key, wake func(string)) (func(), error) {
	stop, err := s.Store.Listen(ctx, k, func(from string) {
		s.mark(received)
		wake(from)
	})
	if err != nil {
		return nil, err
	}
	return func() {
		stop()
		s.mark(unsubscribed)
	}, nil
}

// handoffSteps measures where the time of a handoff between two processes goes.
func (s *env) handoffSteps() {
	n := s.rounds * 10
	watch := stopwatch{at: new([instants]atomic.Int64)}
	var lockers [2]*lock.Locker
	for i := range lockers {
		watch.Store = lock.NewStore(s.client(true))
		lockers[i] = lock.NewWithStore(watch, lock.WithTTL(ttl))
	}
	type result struct {
		*lock.Lock
		err error
	}
	name := newName()
	held := must(lockers[0].Acquire(s.ctx, name))
	var took [instants][]time.Duration
	for i := range n {
		next := make(chan result, 1)
		go func() {
			lk, err := lockers[(i+1)%2].Acquire(s.ctx, name)
			watch.mark(returned)
			next <- result{lk, err}
		}()
		time.Sleep(handoffWait)
		watch.mark(released)
		check(held.Release(s.ctx))
		r := <-next
		check(r.err)
		held = r.Lock
		for step := released + 1; step < instants; step++ {
			took[step] = append(took[step], time.Duration(watch.at[step].Load()-watch.at[step-1].Load()))
		}
	}
	check(held.Release(s.ctx))
	t := s.Table(fmt.Sprintf("Where the time goes between two processes, in %d handoffs:", n), "step", "p50", "p99")
	for step := released + 1; step < instants; step++ {
		t.Add(stepNames[step], brief(quantile(took[step], 0.5)), brief(quantile(took[step], 0.99)))
	}
}
