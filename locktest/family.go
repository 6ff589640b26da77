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

// familyTests are about what is made of locks: work that is done once, several locks at once, and locks that go from hand to hand.
var familyTests = []test{
	{"once, and everybody hears of it", func(t *testing.T, b *bench) {
		n, start := b.name(), time.Now()
		var runs, done atomic.Int32
		var all sync.WaitGroup
		for range 3 {
			l := b.locker(t)
			for range 4 {
				all.Go(func() {
					switch err := l.Once(within(t), n, time.Hour, func(context.Context) error {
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
		require.EqualValues(t, 3, runs.Load(), "two have failed, and one has not")
		require.EqualValues(t, 9, done.Load())
		require.Less(t, time.Since(start), patrol/2, "nobody waits until the lock is no longer kept")
		l := b.locker(t, lock.WithOwner("late"))
		require.ErrorIs(t, l.TryOnce(within(t), n, time.Hour, nothing), lock.ErrDone)
		requireHeld(t, l, n)
	}},
	{"once, while another is at it", func(t *testing.T, b *bench) {
		n, one, other := b.name(), b.locker(t), b.locker(t)
		require.NoError(t, one.Once(within(t), n, 100*time.Millisecond, func(context.Context) error {
			err := other.TryOnce(within(t), n, time.Hour, nothing)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.NotErrorIs(t, err, lock.ErrDone)
			return nil
		}))
		require.Eventually(t, func() bool { // it is kept for a while only
			return other.TryOnce(within(t), n, time.Hour, nothing) == nil
		}, patrol, 20*time.Millisecond)
		require.Error(t, one.Once(within(t), n, 0, nothing))
		require.Error(t, one.Once(within(t), n, time.Hour, nil))
		require.NoError(t, one.Break(within(t), n, "again"), "nobody remembers that it is done")
		require.NoError(t, other.TryOnce(within(t), n, time.Hour, nothing))
	}},
	{"several locks at once, and nobody waits in a circle", func(t *testing.T, b *bench) {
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
						if err := l.DoAll(within(t), want, func(ctx context.Context) error {
							for _, i := range some {
								if holders[i].Add(1) != 1 {
									t.Error("two are inside")
								}
								defer holders[i].Add(-1)
							}
							if err := l.Do(ctx, want[1], nothing); !errors.Is(err, lock.ErrReentrant) {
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
	{"of several locks the one that is lost is told", func(t *testing.T, b *bench) {
		l, other, names := b.locker(t, lock.WithFencing()), b.locker(t), []string{b.name(), b.name(), b.name()}
		var first *lock.Error
		err := l.DoAll(within(t), names, func(ctx context.Context) error {
			b.Delete(t, names[1])
			require.ErrorAs(t, requireEnd(t, ctx), &first)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorContains(t, err, first.Name)
		if !strings.Contains(first.Error(), "lease expired") { // as the others may, where renewals fail
			require.Equal(t, names[1], first.Name)
		}

		held := acquire(t, other, names[2])
		for patience := within(t); !errors.Is(err, lock.ErrHeld); { // a busy process may hear of nothing in that time
			require.NoError(t, patience.Err())
			ctx, cancel := context.WithTimeout(patience, 2*ttl)
			_, err = l.AcquireAll(ctx, names)
			cancel()
			require.Error(t, err)
		}
		requireFree(t, other, names[0])
		release(t, held)
		all, err := l.AcquireAll(within(t), names)
		require.NoError(t, err)
		require.True(t, slices.IsSortedFunc(all, func(a, b *lock.Lock) int { return strings.Compare(a.Name(), b.Name()) }))
		for _, lk := range all {
			require.Positive(t, lk.Fence())
			requireHeld(t, other, lk.Name())
		}
		require.NoError(t, all.Release(within(t)))
		require.ErrorIs(t, context.Cause(all.Context()), lock.ErrReleased)
		requireFree(t, other, names[0])
		_, err = l.AcquireAll(within(t), nil)
		require.Error(t, err)
	}},
	{"a lock goes from one process to another", func(t *testing.T, b *bench) {
		n, one, other := b.name(), b.locker(t, lock.WithFencing(), lock.WithOwner("one")), b.locker(t, lock.WithFencing())
		lk := acquire(t, one, n)
		ticket, err := lk.Handover(within(t))
		if errors.Is(err, errors.ErrUnsupported) {
			require.True(t, lk.Valid())
			release(t, lk)
			_, err = other.Resume(within(t), "token:"+n)
			require.ErrorIs(t, err, errors.ErrUnsupported)
			return
		}
		require.NoError(t, err)
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
		release(t, lk) // it does nothing
		requireHeld(t, other, n)

		results := make([]*lock.Lock, 4)
		var all sync.WaitGroup
		for i := range results {
			all.Go(func() {
				var err error
				if results[i], err = []*lock.Locker{one, other}[i%2].Resume(within(t), ticket); err != nil && !errors.Is(err, lock.ErrLost) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		results = slices.DeleteFunc(results, func(lk *lock.Lock) bool { return lk == nil })
		require.Len(t, results, 1, "one ticket is good for one")
		next := results[0]
		require.Greater(t, next.Fence(), lk.Fence())
		time.Sleep(ttl) // it is renewed
		require.True(t, next.Valid())
		ticket, err = next.Handover(within(t))
		require.NoError(t, err)
		require.NoError(t, one.ReleaseTicket(within(t), ticket))
		requireFree(t, other, n)
		require.ErrorIs(t, one.ReleaseTicket(within(t), ticket), lock.ErrLost)

		ticket, err = acquire(t, one, n).Handover(within(t))
		require.NoError(t, err)
		requireFree(t, other, n) // when the ticket has run out
		_, err = other.Resume(within(t), ticket)
		require.ErrorIs(t, err, lock.ErrLost)
		_, err = other.Resume(within(t), "no ticket")
		require.Error(t, err)
	}},
	{"a name may have any key", func(t *testing.T, b *bench) {
		n, plain := b.name(), b.locker(t)
		before := strings.TrimSuffix(plain.Key(n), n)
		same := b.locker(t, lock.WithKey(func(name string) string { return before + name }))
		require.Equal(t, plain.Key(n), same.Key(n))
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
				lk, err := other.Acquire(within(t), n)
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
			for _, err := range one.List(within(t), "") {
				require.ErrorIs(t, err, errors.ErrUnsupported)
			}
		}
		_, err := plain.With(lock.WithKey(func(string) string { return "" })).Acquire(within(t), n)
		require.Error(t, err)
	}},
	{"a function runs under a lock that was acquired before", func(t *testing.T, b *bench) {
		n, l := b.name(), b.locker(t)
		failed := errors.New("failed")
		lk := acquire(t, l, n)
		require.ErrorIs(t, lk.Do(func(ctx context.Context) error {
			inner, _ := lock.FromContext(ctx)
			require.Same(t, lk, inner)
			return failed
		}), failed)
		requireFree(t, l, n)
		require.ErrorIs(t, lk.Do(nothing), lock.ErrReleased)
		lk = acquire(t, l, n)
		require.ErrorIs(t, lk.Do(func(ctx context.Context) error {
			b.Overwrite(t, n)
			requireEnd(t, ctx)
			return nil
		}), lock.ErrLost)
	}},
}
