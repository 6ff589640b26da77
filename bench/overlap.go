package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// lease is a granted lock. Its functions may be called repeatedly.
type lease struct {
	began   time.Time
	ended   func() time.Time // blocks until the lock is lost or released
	release func()
}

// poll tries to acquire a lock every 10 ms. It gives up on an error that matches
// final, which may be nil.
func (hold tryHold) poll(ctx context.Context, name string, final error) (lease, error) {
	// Not a context deadline, which would also end the lock.
	limit := time.Now().Add(2 * stallTimeout)
	for {
		valid, release, err := hold(ctx, name)
		if err == nil {
			end := make(chan time.Time, 1)
			context.AfterFunc(valid, func() { end <- time.Now() })
			ended := sync.OnceValue(func() time.Time { return <-end })
			return lease{time.Now(), ended, sync.OnceFunc(release)}, nil
		}
		if errors.Is(err, final) || time.Now().After(limit) || sleep(ctx, 10*time.Millisecond) != nil {
			return lease{}, err
		}
	}
}

// outcome is the result of a fault.
type outcome struct {
	overlap time.Duration // time with two valid holders
	ongoing bool          // both were still valid at the end
	first   string        // what became of the first holder's lock
}

func (o outcome) String() string {
	switch {
	case o.overlap <= 0:
		return "none, " + o.first
	case o.ongoing:
		return fmt.Sprintf("%.1fs, ongoing", o.overlap.Seconds())
	case o.overlap < 100*time.Millisecond:
		return "under 0.1s, " + o.first
	}
	return fmt.Sprintf("%.1fs, %s", o.overlap.Seconds(), o.first)
}

// measureOverlap has rival compete with first for the length of window, then
// releases first. It fails unless rival gets the lock eventually, so that a
// broken setup cannot pass for mutual exclusion.
func measureOverlap(
	ctx context.Context, first lease, rival tryHold, name string, window time.Duration,
) (outcome, error) {
	end := time.Now().Add(window)
	defer time.AfterFunc(window, first.release).Stop()
	second, err := rival.poll(ctx, name, nil)
	if err != nil {
		return outcome{}, fmt.Errorf("the second client never got the lock: %w", err)
	}
	firstEnded := first.ended()
	second.release()
	since := func(t time.Time) time.Duration { return t.Sub(second.began) }
	o := outcome{overlap: min(since(firstEnded), since(second.ended()), since(end)), first: "kept"}
	o.ongoing = o.overlap == since(end)
	if firstEnded.Before(end) {
		o.first = "lost"
	}
	return o, ctx.Err()
}
