package redlock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

// link connects one process to a memNode. It is a Store whose messages can be delayed or
// lost.
type link struct {
	*memNode
	mu       sync.Mutex // guards all below
	rng      *rand.Rand
	delay    time.Duration // minimum latency of a message
	jitter   time.Duration // maximum random extra latency
	lossRate float64       // probability that a message is lost

	refusal      error         // if set, every call fails with it
	renewDelay   time.Duration // extra latency of renew requests
	acquireDelay time.Duration // extra latency of acquire requests
	releaseDelay time.Duration // extra latency of release requests
	noQueue      bool          // wait queues are unsupported
	duplicate    bool          // each acquire runs twice, and the second reply counts
	inFlight     int           // calls in flight
	maxInFlight  int           // the peak of inFlight
}

var _ driver.Queuer = (*link)(nil)

var errRefused = errors.New("connection refused")

// set sets the jitter and the loss rate.
func (l *link) set(jitter time.Duration, lossRate float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jitter, l.lossRate = jitter, lossRate
}

// update calls f with the link's mutex held.
func (l *link) update(f func(l *link)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l)
}

// message returns the latency of the next message, and whether it is lost.
func (l *link) message() (latency time.Duration, lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delay + time.Duration(l.rng.Int64N(int64(l.jitter)+1)), l.rng.Float64() < l.lossRate
}

func (l *link) addInFlight(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight += n
	l.maxInFlight = max(l.maxInFlight, l.inFlight)
}

// roundTrip runs f on the node and waits for the reply, until limit passes or ctx ends.
// extra delays the request.
func roundTrip[Reply any](
	ctx context.Context, l *link, limit, extra time.Duration, f func() (Reply, error),
) (none Reply, err error) {
	if ctx.Err() != nil {
		return none, ctx.Err()
	}
	l.mu.Lock()
	refusal := l.refusal
	l.mu.Unlock()
	if refusal != nil {
		return none, refusal
	}
	if l.isDown() {
		return none, errRefused
	}
	l.addInFlight(1)
	defer l.addInFlight(-1)
	type response struct {
		reply Reply
		err   error
	}
	responses := make(chan response, 1)
	after := func(extra time.Duration, then func()) {
		if latency, lost := l.message(); !lost {
			time.AfterFunc(latency+extra, then)
		}
	}
	after(extra, func() {
		l.arrive(func() {
			reply, err := f()
			after(0, func() { responses <- response{reply, err} })
		})
	})
	if limit == 0 {
		limit = time.Second
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case a := <-responses:
		return a.reply, a.err
	case <-timer.C:
	case <-ctx.Done():
	}
	return none, fmt.Errorf("%w: no reply", lock.ErrUnknown)
}

func (l *link) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	l.mu.Lock()
	acquireDelay, duplicate := l.acquireDelay, l.duplicate
	l.mu.Unlock()
	return roundTrip(ctx, l, r.Limit, acquireDelay, func() (driver.AcquireReply, error) {
		acquire := l.acquire
		if r.Wait {
			acquire = func(r driver.AcquireRequest) (driver.AcquireReply, error) { return l.memNode.enqueue(l, r) }
		}
		if duplicate {
			_, _ = acquire(r)
		}
		return acquire(r)
	})
}

func (l *link) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	l.mu.Lock()
	releaseDelay := l.releaseDelay
	l.mu.Unlock()
	return roundTrip(ctx, l, r.Limit, releaseDelay, func() (driver.ReleaseReply, error) { return l.release(r) })
}

func (l *link) Renew(ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	for i, r := range rs {
		reply, err := roundTrip(ctx, l, time.Hour, l.renewDelay, func() (driver.RenewReply, error) {
			return l.renew(r)
		})
		done(i, reply, err)
	}
}

// Listen subscribes to releases. Messages can be delayed or lost.
func (l *link) Listen(ctx context.Context, key driver.Key, wake func(from string)) (func(), error) {
	deliver := func(from string) {
		if latency, lost := l.message(); !lost {
			time.AfterFunc(latency, func() { wake(from) })
		}
	}
	_, err := roundTrip(ctx, l, 0, 0, func() (bool, error) {
		l.memNode.mu.Lock()
		defer l.memNode.mu.Unlock()
		if l.subscribers[key.Lock] == nil {
			l.subscribers[key.Lock] = map[*func(string)]bool{}
		}
		l.subscribers[key.Lock][&deliver] = true
		return true, nil
	})
	stop := func() {
		l.memNode.mu.Lock()
		defer l.memNode.mu.Unlock()
		delete(l.subscribers[key.Lock], &deliver)
	}
	if err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

// ListenForGrants subscribes to grants. Messages can be delayed or lost.
func (l *link) ListenForGrants(
	ctx context.Context, key driver.Key, ready bool, notify func(driver.Grant),
) (func(), error) {
	switch {
	case l.noQueue:
		return nil, errors.ErrUnsupported
	case ready:
		return nil, errRefused
	}
	deliver := func(g driver.Grant) {
		if latency, lost := l.message(); !lost {
			time.AfterFunc(latency, func() { notify(g) })
		}
	}
	channel := grantChannel{l, key.Lock}
	stop := func() {
		l.memNode.mu.Lock()
		defer l.memNode.mu.Unlock()
		if delete(l.grantSubscribers[channel], &deliver); len(l.grantSubscribers[channel]) == 0 {
			delete(l.grantSubscribers, channel)
		}
	}
	_, err := roundTrip(ctx, l, 0, 0, func() (bool, error) {
		l.memNode.mu.Lock()
		defer l.memNode.mu.Unlock()
		if l.grantSubscribers[channel] == nil {
			l.grantSubscribers[channel] = map[*func(driver.Grant)]bool{}
		}
		l.grantSubscribers[channel][&deliver] = true
		return true, nil
	})
	if err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

func (l *link) Wait(context.Context) error { return nil }
