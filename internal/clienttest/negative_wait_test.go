package clienttest_test

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// limitedCalls has each call that WithMaxWait limits.
var limitedCalls = map[string]func(ctx context.Context, l *lock.Locker, name string) error{
	"Do":    func(ctx context.Context, l *lock.Locker, n string) error { return l.Do(ctx, n, noWork) },
	"TryDo": func(ctx context.Context, l *lock.Locker, n string) error { return l.TryDo(ctx, n, noWork) },
	"TryDo with a window": func(ctx context.Context, l *lock.Locker, n string) error {
		return l.With(lock.WithRetryWindow(time.Minute)).TryDo(ctx, n, noWork)
	},
	"Once": func(ctx context.Context, l *lock.Locker, n string) error { return l.Once(ctx, n, time.Hour, noWork) },
	"DoAll": func(ctx context.Context, l *lock.Locker, n string) error {
		return l.DoAll(ctx, []string{"a" + n, n, "z" + n}, noWork)
	},
	"short Claim": func(ctx context.Context, l *lock.Locker, n string) error {
		return errorOf(l.Claim(ctx, n, "", testenv.TTL))
	},
	"long Claim": func(ctx context.Context, l *lock.Locker, n string) error {
		return errorOf(l.Claim(ctx, n, "", time.Hour))
	},
	"own Claim": func(ctx context.Context, l *lock.Locker, n string) error {
		return errorOf(l.Claim(ctx, n, someToken, time.Hour))
	},
}

// Round trips take time here, so the limit has passed before the first reply.
func TestNegativeMaxWaitTakesFreeLockAndDoesNotWait(t *testing.T) {
	const latency = 5 * time.Millisecond
	for kind, newLocker := range map[string]func(nodes []redis.UniversalClient) *lock.Locker{
		"plain":     func(n []redis.UniversalClient) *lock.Locker { return lock.New(n[0]) },
		"semaphore": func(n []redis.UniversalClient) *lock.Locker { return semaphore.New(n[0], 1) },
		"writer":    func(n []redis.UniversalClient) *lock.Locker { _, write := rwlock.New(n[0]); return write },
		"redlock":   func(n []redis.UniversalClient) *lock.Locker { return redlock.New(n) },
	} {
		for name, call := range limitedCalls {
			if kind == "redlock" && name == "own Claim" {
				continue // unsupported
			}
			t.Run(kind+"/"+name, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					var nodes []redis.UniversalClient
					for i, node := range []*testenv.World{w, testenv.NewWorld(t, false), testenv.NewWorld(t, false)} {
						node.Proxy.Latency(latency)
						nodes = append(nodes, node.Proxy.Client(t, func(o *redis.Options) {
							o.Addr, o.ContextTimeoutEnabled = fmt.Sprint("127.0.0.1:", 7000+i), w.Inline // never dialled
						}))
					}
					l, other := newLocker(nodes).With(lock.WithMaxWait(math.MinInt64)), newLocker(nodes)
					assert.NoError(t, call(t.Context(), l, "free"))
					for held, holder := range map[string]*lock.Locker{"here": l, "elsewhere": other} {
						lk, start := testenv.Acquire(t, holder, held), time.Now()
						assert.ErrorIs(t, call(testenv.Within(t), l, held), lock.ErrHeld, held)
						assert.Less(t, time.Since(start), 20*latency, held)
						testenv.Release(t, lk)
						testenv.Settle(t, l)
						assert.NoError(t, other.TryDo(t.Context(), "z"+held, noWork), "DoAll keeps no lock")
					}
					testenv.Settle(t, other)
				})
			})
		}
	}
}

func TestNegativeMaxWaitDoesNotLimitHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond)
		ctx, l := t.Context(), w.Locker(t, lock.WithMaxWait(-time.Second))
		ticket := testenv.Must(testenv.Acquire(t, l, "n").Handover(ctx))
		lk, err := l.Resume(ctx, ticket)
		require.NoError(t, err)
		require.NoError(t, lk.Extend(ctx, time.Minute))
		testenv.Release(t, lk)

		claim := testenv.Must(l.Claim(ctx, "n", "", time.Minute))
		require.NoError(t, errorOf(l.ExtendClaim(ctx, "n", claim.Token, time.Hour)))
		require.NoError(t, l.ReleaseClaim(ctx, "n", claim.Token))
	})
}
