package locktest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// lifecycleTests cover acquiring, renewing and releasing.
var lifecycleTests = []test{
	{"one holder at a time", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t), b.locker(t), b.name()
		lk := acquire(t, x, n)
		require.True(t, lk.Valid())
		require.Equal(t, n, lk.Name())
		require.Zero(t, lk.Fence())
		requireHeld(t, y, n)
		requireHeld(t, x, n)
		require.ErrorIs(t, y.TryDo(testContext(t), n, noop), lock.ErrHeld)
		release(t, lk)
		require.False(t, lk.Valid())
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
		requireFree(t, y, n)
	}},
	{"a waiter acquires after the release", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t), b.locker(t), b.name()
		lk := acquire(t, x, n)
		got := make(chan error)
		go func() {
			got <- y.Do(testContext(t), n, func(context.Context) error {
				if lk.Valid() {
					return errors.New("two holders")
				}
				return nil
			})
		}()
		release(t, lk)
		require.NoError(t, <-got)
	}},
	{"waiting ends with its context", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t), b.locker(t), b.name()
		lk := acquire(t, x, n)
		ctx, cancel := context.WithTimeout(t.Context(), ttl)
		defer cancel()
		_, err := y.Acquire(ctx, n)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		var e *lock.Error
		require.ErrorAs(t, err, &e)
		require.Equal(t, n, e.Name)
		_, err = y.With(lock.WithMaxWait(ttl/2)).Acquire(testContext(t), n)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		require.Error(t, err)
		cancel()
		_, err = y.Acquire(ctx, n)
		require.ErrorIs(t, err, ctx.Err())
		require.NotErrorIs(t, err, lock.ErrHeld, "no command was sent")
		release(t, lk)
	}},
	{"Do returns what fn does", func(t *testing.T, b *harness) {
		l, n, own := b.locker(t), b.name(), errors.New("own")
		require.NoError(t, l.Do(testContext(t), n, noop))
		require.Equal(t, own, l.Do(testContext(t), n, func(context.Context) error { return own }))
		require.Equal(t, own, l.TryDo(testContext(t), n, func(context.Context) error { return own }))
		require.Error(t, l.Do(testContext(t), n, nil))
		require.Error(t, l.Do(testContext(t), "", noop))
		requireFree(t, l, n)
	}},
	{"Do releases after a panic and Goexit", func(t *testing.T, b *harness) {
		l, other, n := b.locker(t), b.locker(t), b.name()
		private := new(int)
		func() {
			defer func() { require.Same(t, private, recover()) }()
			_ = l.Do(testContext(t), n, func(context.Context) error { panic(private) })
		}()
		requireFree(t, other, n)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = l.Do(testContext(t), n, func(context.Context) error { runtime.Goexit(); return nil })
		}()
		<-done
		requireFree(t, other, n)
	}},
	{"a lease is renewed for as long as it is held", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t), b.locker(t), b.name()
		lk := acquire(t, x, n)
		ctx, cancel := context.WithTimeout(t.Context(), 2*ttl)
		defer cancel()
		_, err := y.Acquire(ctx, n)
		require.ErrorIs(t, err, ctx.Err())
		require.NoError(t, context.Cause(lk.Context()))
		require.True(t, lk.Valid())
		require.Positive(t, time.Until(lk.Deadline()))
		release(t, lk)
		requireFree(t, y, n)
	}},
	{"Extend makes a lease last, and never shortens it", func(t *testing.T, b *harness) {
		l, n := b.locker(t), b.name()
		lk := acquire(t, l, n)
		require.NoError(t, lk.Extend(testContext(t), time.Hour))
		deadline := lk.Deadline()
		require.Greater(t, time.Until(deadline), 59*time.Minute)
		require.NoError(t, lk.Extend(testContext(t), ttl))
		require.Equal(t, deadline, lk.Deadline())
		require.Error(t, lk.Extend(testContext(t), 0))
		require.Equal(t, deadline, lk.Deadline())
		release(t, lk)
		require.ErrorIs(t, lk.Extend(testContext(t), ttl), lock.ErrReleased)
		requireFree(t, l, n)
	}},
	{"Release is idempotent", func(t *testing.T, b *harness) {
		l, other, n := b.locker(t), b.locker(t), b.name()
		lk := acquire(t, l, n)
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				if err := lk.Release(testContext(t)); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		next := acquire(t, other, n)
		release(t, lk)
		require.True(t, next.Valid())
		requireHeld(t, l, n)
		release(t, next)
	}},
	{"Release works with a cancelled context", func(t *testing.T, b *harness) {
		l, n := b.locker(t), b.name()
		ctx, cancel := context.WithCancel(t.Context())
		lk, err := l.Acquire(ctx, n)
		require.NoError(t, err)
		cancel()
		require.NoError(t, lk.Release(ctx))
		requireFree(t, l, n)
	}},
	{"reentry is refused", func(t *testing.T, b *harness) {
		l, n, m := b.locker(t), b.name(), b.name()
		require.NoError(t, l.Do(testContext(t), n, func(ctx context.Context) error {
			require.ErrorIs(t, l.Do(ctx, n, noop), lock.ErrReentrant)
			return l.Do(ctx, m, func(ctx context.Context) error {
				lk, ok := lock.FromContext(ctx)
				require.True(t, ok)
				require.Equal(t, m, lk.Name())
				require.ErrorIs(t, l.TryDo(ctx, n, noop), lock.ErrReentrant)
				return nil
			})
		}))
	}},
	{"names are bytes", func(t *testing.T, b *harness) {
		x, y := b.locker(t), b.locker(t)
		id := b.name()
		var held []*lock.Lock
		for _, n := range []string{
			"a", "a\x00b", "\xff", "\xfe", "é", "e\u0301", "a b", "a\nb",
			"}", "}x", "{", "{}", "a}b{c", "{u1}:cart", "{{x}}",
			strings.Repeat("x", 1<<16-len(id)),
		} {
			lk, err := x.TryAcquire(testContext(t), n+id)
			require.NoError(t, err, "%.20q collides with another name", n)
			held = append(held, lk)
		}
		for _, lk := range held {
			requireHeld(t, y, lk.Name())
			release(t, lk)
		}
	}},
	{"prefixes are independent", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t, lock.WithPrefix("app1:")), b.locker(t, lock.WithPrefix("{app2}:")), b.name()
		one, two := acquire(t, x, n), acquire(t, y, n)
		requireHeld(t, b.locker(t, lock.WithPrefix("app1:")), n)
		release(t, one)
		release(t, two)
	}},
	{"MinHold keeps the name after the release", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t, lock.WithMinHold(2*ttl)), b.locker(t), b.name()
		start := time.Now()
		require.NoError(t, x.Do(testContext(t), n, noop))
		requireFree(t, y, n)
		const kept = 2 * ttl
		require.GreaterOrEqual(t, time.Since(start), kept-kept/100-2*time.Millisecond, "allowing for clock drift")
	}},
	{"MaxHold ends a section that hangs", func(t *testing.T, b *harness) {
		x, y, n := b.locker(t, lock.WithMaxHold(2*ttl)), b.locker(t), b.name()
		err := x.Do(testContext(t), n, func(ctx context.Context) error {
			requireEnd(t, ctx)
			requireFree(t, y, n)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
	}},
	{"a counter kept under the lock ends exact", func(t *testing.T, b *harness) {
		n, counter := b.name(), 0
		var wg sync.WaitGroup
		for range 4 {
			l := b.locker(t, lock.WithTTL(10*time.Second))
			for range 4 {
				wg.Go(func() {
					for range 5 {
						err := l.Do(testContext(t), n, func(context.Context) error {
							read := counter
							runtime.Gosched()
							counter = read + 1
							return nil
						})
						if err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		wg.Wait()
		require.Equal(t, 80, counter)
	}},
	{"many names at once", func(t *testing.T, b *harness) {
		l, id := b.locker(t, lock.WithFencing(), lock.WithTTL(10*time.Second)), b.name()
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				n := fmt.Sprintf("%s:%d", id, i)
				err := l.Do(testContext(t), n, func(ctx context.Context) error {
					// Each failed attempt uses a fence.
					if lk, _ := lock.FromContext(ctx); lk.Fence() < 1 || lk.Fence() > 10*b.step() {
						return fmt.Errorf("first fence is %d; names may share a counter", lk.Fence())
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}},
}

func noop(context.Context) error { return nil }
