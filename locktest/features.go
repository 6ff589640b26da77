package locktest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// featureTests cover Once, multiple locks, handover, WithKey and Lock.Do.
var featureTests = []test{
	{"Once succeeds once and notifies all waiters", func(t *testing.T, b *harness) {
		n, start := b.name(), time.Now()
		var runs, done atomic.Int32
		var all sync.WaitGroup
		for range 3 {
			l := b.locker(t)
			for range 4 {
				all.Go(func() {
					switch err := l.Once(testContext(t), n, time.Hour, func(context.Context) error {
						if runs.Add(1) < 3 {
							return errors.New("not yet")
						}
						return nil
					}); {
					case errors.Is(err, lock.ErrDone):
						done.Add(1)
					case err != nil && err.Error() != "not yet":
						t.Error(err)
					}
				})
			}
		}
		all.Wait()
		require.EqualValues(t, 3, runs.Load(), "two failures, then one success")
		require.EqualValues(t, 9, done.Load())
		require.Less(t, time.Since(start), timeout/2, "waiters must not wait for the mark to expire")
		l := b.locker(t, lock.WithOwner("late"))
		require.ErrorIs(t, l.TryOnce(testContext(t), n, time.Hour, noop), lock.ErrDone)
		requireHeld(t, l, n)
	}},
	{"TryOnce fails while the job is running", func(t *testing.T, b *harness) {
		n, one, other := b.name(), b.locker(t), b.locker(t)
		require.NoError(t, one.Once(testContext(t), n, 100*time.Millisecond, func(context.Context) error {
			err := other.TryOnce(testContext(t), n, time.Hour, noop)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.NotErrorIs(t, err, lock.ErrDone)
			return nil
		}))
		require.Eventually(t, func() bool { // the done mark expires
			return other.TryOnce(testContext(t), n, time.Hour, noop) == nil
		}, timeout, 20*time.Millisecond)
		require.Error(t, one.Once(testContext(t), n, 0, noop))
		require.Error(t, one.Once(testContext(t), n, time.Hour, nil))
		require.NoError(t, one.Break(testContext(t), n, "again"), "Break removes the done mark")
		require.NoError(t, other.TryOnce(testContext(t), n, time.Hour, noop))
	}},
	{"DoAll does not deadlock", func(t *testing.T, b *harness) {
		names := []string{b.name(), b.name(), b.name(), b.name(), b.name()}
		var holders [5]atomic.Int32
		var all sync.WaitGroup
		for range 3 {
			l := b.locker(t)
			for range 2 {
				all.Go(func() {
					for range 10 {
						some := rand.Perm(len(names))[:3]
						want := []string{names[some[0]], names[some[1]], names[some[2]], names[some[0]]}
						if err := l.DoAll(testContext(t), want, func(ctx context.Context) error {
							for _, i := range some {
								if holders[i].Add(1) != 1 {
									t.Error("two holders")
								}
								defer holders[i].Add(-1)
							}
							if err := l.Do(ctx, want[1], noop); !errors.Is(err, lock.ErrReentrant) {
								return fmt.Errorf("inside: %w", err)
							}
							return nil
						}); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		all.Wait()
	}},
	{"DoAll releases its locks during a long wait", func(t *testing.T, b *harness) {
		l, other := b.locker(t, lock.WithFencing()), b.locker(t, lock.WithFencing())
		names := []string{b.name(), b.name()}
		slices.SortFunc(names, func(x, y string) int { return strings.Compare(l.Key(x), l.Key(y)) })
		stuck := acquire(t, other, names[1])
		waiting, notify := context.WithCancel(testContext(t))
		defer notify()
		l = l.With(lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.Waiting && e.Name == names[1] {
				notify()
			}
		}))
		var fence lock.Fence
		done := make(chan error, 1)
		go func() {
			done <- l.DoAll(testContext(t), names, func(ctx context.Context) error {
				lk, _ := lock.FromContextByName(ctx, names[0])
				fence = lk.Fence()
				return nil
			})
		}()
		<-waiting.Done()
		between := acquire(t, other, names[0])
		release(t, between)
		release(t, stuck)
		require.NoError(t, <-done)
		require.Greater(t, fence, between.Fence())
	}},
	{"DoAll names the lost lock", func(t *testing.T, b *harness) {
		l, other, names := b.locker(t, lock.WithFencing()), b.locker(t), []string{b.name(), b.name(), b.name()}
		var first *lock.Error
		err := l.DoAll(testContext(t), names, func(ctx context.Context) error {
			b.Delete(t, names[1])
			require.ErrorAs(t, requireEnd(t, ctx), &first)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorContains(t, err, first.Name)
		if !strings.Contains(first.Error(), "lease expired") { // any of them may expire if renewals fail
			require.Equal(t, names[1], first.Name)
		}

		held := acquire(t, other, names[2])
		// A busy process may time out before any reply.
		for overall := testContext(t); !errors.Is(err, lock.ErrHeld); {
			require.NoError(t, overall.Err())
			ctx, cancel := context.WithTimeout(overall, 2*ttl)
			_, err = l.AcquireAll(ctx, names)
			cancel()
			require.Error(t, err)
		}
		requireFree(t, other, names[0])
		release(t, held)
		all, err := l.AcquireAll(testContext(t), names)
		require.NoError(t, err)
		require.True(t, slices.IsSortedFunc(all, func(a, b *lock.Lock) int {
			return strings.Compare(a.Name(), b.Name())
		}))
		for _, lk := range all {
			require.Positive(t, lk.Fence())
			requireHeld(t, other, lk.Name())
		}
		require.NoError(t, all.Release(testContext(t)))
		require.ErrorIs(t, context.Cause(all.Context()), lock.ErrReleased)
		requireFree(t, other, names[0])
		_, err = l.AcquireAll(testContext(t), nil)
		require.Error(t, err)
	}},
	{"Handover transfers a lock between processes", func(t *testing.T, b *harness) {
		n, one, other := b.name(), b.locker(t, lock.WithFencing(), lock.WithOwner("one")),
			b.locker(t, lock.WithFencing())
		lk := acquire(t, one, n)
		ticket, err := lk.Handover(testContext(t))
		if errors.Is(err, errors.ErrUnsupported) {
			require.True(t, lk.Valid())
			release(t, lk)
			_, err = other.Resume(testContext(t), "token:"+n)
			require.ErrorIs(t, err, errors.ErrUnsupported)
			t.Skip("the Store does not support Handover")
		}
		require.NoError(t, err)
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
		release(t, lk) // a no-op
		requireHeld(t, other, n)

		results := make([]*lock.Lock, 4)
		var all sync.WaitGroup
		for i := range results {
			all.Go(func() {
				var err error
				if results[i], err = []*lock.Locker{one, other}[i%2].Resume(testContext(t), ticket); err != nil &&
					!errors.Is(err, lock.ErrLost) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		results = slices.DeleteFunc(results, func(lk *lock.Lock) bool { return lk == nil })
		require.Len(t, results, 1, "a ticket can be used only once")
		next := results[0]
		require.Greater(t, next.Fence(), lk.Fence())
		time.Sleep(ttl) // outlast the TTL
		require.True(t, next.Valid())
		ticket, err = next.Handover(testContext(t))
		require.NoError(t, err)
		require.NoError(t, one.ReleaseTicket(testContext(t), ticket))
		requireFree(t, other, n)
		require.ErrorIs(t, one.ReleaseTicket(testContext(t), ticket), lock.ErrLost)

		ticket, err = acquire(t, one, n).Handover(testContext(t))
		require.NoError(t, err)
		requireFree(t, other, n) // once the ticket expires
		_, err = other.Resume(testContext(t), ticket)
		require.ErrorIs(t, err, lock.ErrLost)
		_, err = other.Resume(testContext(t), "no ticket")
		require.Error(t, err)
	}},
	{"WithKey accepts any key format", func(t *testing.T, b *harness) {
		n, plain := b.name(), b.locker(t)
		before := strings.TrimSuffix(plain.Key(n), n)
		same := b.locker(t, lock.WithKey(func(name string) string { return before + name }))
		require.Equal(t, plain.Key(n), same.Key(n))
		if err := same.TryDo(testContext(t), n, func(context.Context) error { return nil }); err != nil {
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "WithKey")
			t.Skip("the Store does not support WithKey")
		}
		requireFree(t, plain, n)
		lk := acquire(t, plain, n)
		requireHeld(t, same, n)
		release(t, lk)
		for _, format := range []string{"mutex/%s", "{tenant}%s", "%s}odd{", "{}%s"} {
			key := lock.WithKey(func(name string) string { return fmt.Sprintf(format, name) })
			one, other := b.locker(t, key, lock.WithFencing()), b.locker(t, key, lock.WithFencing())
			require.Equal(t, fmt.Sprintf(format, n), one.Key(n))
			lk := acquire(t, one, n)
			require.True(t, inspect(t, other, n).Held)
			next := make(chan *lock.Lock)
			go func() {
				lk, err := other.Acquire(testContext(t), n)
				if err != nil {
					t.Error(err)
				}
				next <- lk
			}()
			time.Sleep(10 * time.Millisecond)
			release(t, lk)
			second := <-next
			require.Greater(t, second.Fence(), lk.Fence())
			release(t, second)
			for _, err := range one.List(testContext(t), "") {
				require.ErrorIs(t, err, errors.ErrUnsupported)
			}
		}
		_, err := plain.With(lock.WithKey(func(string) string { return "" })).Acquire(testContext(t), n)
		require.Error(t, err)
	}},
	{"Do runs under an acquired Lock", func(t *testing.T, b *harness) {
		n, l := b.name(), b.locker(t)
		failed := errors.New("failed")
		lk := acquire(t, l, n)
		require.ErrorIs(t, lk.Do(func(ctx context.Context) error {
			inner, _ := lock.FromContext(ctx)
			require.Same(t, lk, inner)
			return failed
		}), failed)
		requireFree(t, l, n)
		require.ErrorIs(t, lk.Do(noop), lock.ErrReleased)
		lk = acquire(t, l, n)
		require.ErrorIs(t, lk.Do(func(ctx context.Context) error {
			b.Overwrite(t, n)
			requireEnd(t, ctx)
			return nil
		}), lock.ErrLost)
	}},
}
