package ttl

import (
	"context"
	"math"
	"time"

	"example.com/testdata/ttl/config"
	"github.com/lock/lock"
	"github.com/lock/lock/addon"
	"github.com/lock/lock/locktest"
)

func everyFunction(ctx context.Context, l *lock.Locker, lk *lock.Lock, m *locktest.Memory) {
	lock.WithMinHold(3000)           // want `^3000 has no unit, so it means 3µs: use a unit such as time.Second$`
	lock.WithTTL(30)                 // want `has no unit`
	lock.WithGracePeriod(30)         // want `has no unit`
	lock.WithLinger(1)               // want `has no unit`
	lock.WithMaxHold(30)             // want `has no unit`
	lock.WithMaxWait(30)             // want `has no unit`
	lock.WithRetryWindow(30)         // want `has no unit`
	lock.WithTimeToStop(30)          // want `has no unit`
	l.Once(ctx, "n", 30, nil)        // want `has no unit`
	l.TryOnce(ctx, "n", 30, nil)     // want `has no unit`
	l.Claim(ctx, "n", "t", 30)       // want `has no unit`
	l.TryClaim(ctx, "n", "t", 30)    // want `has no unit`
	l.ExtendClaim(ctx, "n", "t", 30) // want `has no unit`
	lk.Extend(ctx, 30)               // want `has no unit`
	lk.SetMinHold(30)                // want `has no unit`
	m.Take("n", 30)                  // want `has no unit`
}

const (
	untyped               = 30
	integer int           = 30
	bare    time.Duration = 30
	early                 = 2 * late
	late                  = time.Microsecond
)

const (
	_, _ = iota * time.Microsecond, time.Duration(iota)
	stepped, counted
)

func withoutUnit() {
	const local = 2 * bare
	lock.WithMinHold(untyped)                  // want `untyped has no unit, so it means 30ns`
	lock.WithMinHold(bare)                     // want `has no unit`
	lock.WithMinHold(local)                    // want `has no unit`
	lock.WithMinHold(counted)                  // want `has no unit`
	lock.WithMinHold(config.Untyped)           // want `has no unit`
	lock.WithMinHold(config.Bare)              // want `has no unit`
	lock.WithMinHold(time.Duration(30))        // want `has no unit`
	lock.WithMinHold(time.Duration(integer))   // want `has no unit`
	lock.WithMinHold((5 * 60))                 // want `has no unit`
	lock.WithMinHold(1e9)                      // want `1e9 has no unit, so it means 1s`
	lock.WithMinHold(30 * 24 * 60 * 60 * 1000) // want `has no unit, so it means 2.592s`
}

func withUnit() {
	const local = 2 * early
	lock.WithLinger(time.Nanosecond)
	lock.WithLinger(500 * time.Microsecond)
	lock.WithLinger(time.Duration(untyped) * time.Millisecond)
	lock.WithLinger(bare * time.Millisecond)
	lock.WithLinger(local)
	lock.WithLinger(stepped)
	lock.WithLinger(config.Short)
	lock.WithLinger(time.Duration(config.Nanos))
}

func needsNoUnit(d time.Duration, n int) {
	lock.WithMinHold(0)
	lock.WithMinHold(d)
	lock.WithMinHold(2 * d)
	lock.WithMinHold(time.Duration(n))
	lock.WithMaxWait(-1)
	lock.WithMaxWait(math.MaxInt64)
	lock.WithMaxHandoffs(30)
	addon.Store(bare)
	config.WithTTL(30)
	time.Sleep(30)
}

func stillOutOfRange() {
	lock.WithTTL(0)             // want `a TTL of 0s`
	lock.WithTTL(-1)            // want `a TTL of -1ns`
	lock.WithTTL(math.MaxInt64) // want `a crash blocks other callers`
}

type embedding struct{ *lock.Lock }

func formsOfCall(ctx context.Context, e embedding, p addon.Pauser, pair func() (context.Context, time.Duration)) {
	(*lock.Lock).Extend(e.Lock, ctx, 30) // want `has no unit`
	(lock.WithMinHold)(30)               // want `has no unit`
	e.Extend(ctx, 30)                    // want `has no unit`
	p.Pause(30)                          // want `has no unit`
	addon.Between(1, 2)                  // want `1 has no unit` `2 has no unit`
	addon.Backoff(3, 4, time.Second, 5)  // want `4 has no unit` `5 has no unit`
	addon.Cache(1, 2)                    // want `2 has no unit`
	addon.Cache[int](1, 2)               // want `2 has no unit`
	addon.Backoff(3)
	addon.Backoff(3, []time.Duration{time.Second}...)
	_ = e.Extend(pair()).Error()
}
