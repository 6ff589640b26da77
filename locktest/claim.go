package locktest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// claimTests cover Locker.Claim and its companions.
var claimTests = []test{
	{"a claim excludes others until any process releases it", func(t *testing.T, b *harness) {
		for _, token := range b.tokens(t) {
			n, one, other := b.name(), b.locker(t), b.locker(t)
			c := claim(t, one, n, token, time.Hour)
			requireHeld(t, one, n)
			_, err := other.TryClaim(testContext(t), n, "", time.Hour)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.ErrorIs(t, other.ReleaseClaim(testContext(t), n, uuid.New().String()), lock.ErrLost)
			requireHeld(t, other, n)
			require.NoError(t, other.ReleaseClaim(testContext(t), n, c.Token))
			require.ErrorIs(t, one.ReleaseClaim(testContext(t), n, c.Token), lock.ErrLost)
			_, err = one.ExtendClaim(testContext(t), n, c.Token, time.Hour)
			require.ErrorIs(t, err, lock.ErrLost)
			requireFree(t, one, n)
		}
	}},
	{"a claim expires, but not before its deadline", func(t *testing.T, b *harness) {
		for _, token := range b.tokens(t) {
			n, one, other := b.name(), b.locker(t), b.locker(t)
			c := claim(t, one, n, token, ttl)
			lk := acquire(t, other, n)
			require.False(t, time.Now().Before(c.Deadline))
			_, err := one.ExtendClaim(testContext(t), n, c.Token, time.Hour)
			require.ErrorIs(t, err, lock.ErrLost)
			require.ErrorIs(t, one.ReleaseClaim(testContext(t), n, c.Token), lock.ErrLost)
			release(t, lk)
		}
	}},
	{"Claim waits for the holder, and gets a higher fence", func(t *testing.T, b *harness) {
		for _, token := range b.tokens(t) {
			n, one, other := b.name(), b.locker(t, lock.WithFencing()), b.locker(t, lock.WithFencing())
			first := claim(t, one, n, "", time.Hour)
			released := make(chan error, 1)
			time.AfterFunc(100*time.Millisecond, func() { released <- one.ReleaseClaim(t.Context(), n, first.Token) })
			second := claim(t, other, n, token, time.Hour)
			require.NoError(t, <-released)
			require.Greater(t, second.Fence, first.Fence)
			require.NoError(t, one.ReleaseClaim(testContext(t), n, second.Token))
		}
	}},
	{"claims with reused tokens and locks take turns", func(t *testing.T, b *harness) {
		n, reuse := b.name(), len(b.tokens(t)) > 1
		var holders atomic.Int32
		section := func(context.Context) error {
			defer holders.Add(-1)
			if holders.Add(1) > 1 {
				return errors.New("two holders")
			}
			time.Sleep(time.Millisecond)
			return nil
		}
		var all sync.WaitGroup
		for _, l := range []*lock.Locker{b.locker(t), b.locker(t)} {
			ctx, token := testContext(t), ""
			if reuse {
				token = uuid.New().String()
			}
			all.Go(func() {
				for range 5 {
					assert.NoError(t, l.Do(ctx, n, section))
				}
			})
			all.Go(func() {
				for range 5 {
					if c, err := l.Claim(ctx, n, token, time.Hour); assert.NoError(t, err) {
						assert.NoError(t, errors.Join(section(ctx), l.ReleaseClaim(ctx, n, c.Token)))
					}
				}
			})
		}
		all.Wait()
	}},
	{"a claim is extended and never shortened", func(t *testing.T, b *harness) {
		tokens := b.tokens(t)
		for _, token := range tokens {
			n, one, other := b.name(), b.locker(t, lock.WithFencing()), b.locker(t, lock.WithFencing())
			c := claim(t, one, n, token, timeout)
			for _, d := range []time.Duration{time.Hour, ttl} {
				extended, err := other.ExtendClaim(testContext(t), n, c.Token, d)
				require.NoError(t, err)
				require.WithinDuration(t, time.Now().Add(d), extended.Deadline, d/100+timeout)
				require.GreaterOrEqual(t, extended.Fence, c.Fence)
			}
			if len(tokens) > 1 {
				require.Equal(t, c.Fence, claim(t, other, n, c.Token, ttl).Fence, "the holder may claim again")
			}
			if info, err := one.Inspect(testContext(t), n); !errors.Is(err, errors.ErrUnsupported) {
				require.NoError(t, err)
				require.Greater(t, info.Remaining, time.Hour-timeout)
			}
			require.NoError(t, one.ReleaseClaim(testContext(t), n, c.Token))
		}
	}},
}

// tokens returns the empty token and, unless the Store refuses it, a caller's own.
func (b *harness) tokens(t *testing.T) []string {
	t.Helper()
	const own = "token-of-a-caller-with-thirty-six-ch" // a semaphore needs that length
	l, n := b.locker(t), b.name()
	_, err := l.Claim(testContext(t), n, own, time.Hour)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Log("testing only random tokens:", err)
		return []string{""}
	}
	require.NoError(t, err)
	require.NoError(t, l.ReleaseClaim(testContext(t), n, own))
	return []string{"", own}
}

func claim(t *testing.T, l *lock.Locker, name, token string, ttl time.Duration) lock.Claim {
	t.Helper()
	c, err := l.Claim(testContext(t), name, token, ttl)
	require.NoError(t, err)
	require.Equal(t, name, c.Name)
	require.NotEmpty(t, c.Token)
	if token != "" {
		require.Equal(t, token, c.Token)
	}
	return c
}
