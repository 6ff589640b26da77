package locktest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// adminTests cover owners, Inspect, List and Break.
var adminTests = []test{
	{"ErrHeld names the owner", func(t *testing.T, b *harness) {
		n, owner := b.name(), "api 1: 100 % busy"
		one, other := b.locker(t, lock.WithOwner(owner)), b.locker(t, lock.WithOwner("api 2"))
		lk := acquire(t, one, n)
		for name, l := range map[string]*lock.Locker{"the same process": one, "another": other} {
			requireHolder(t, l.TryAcquire, n, owner, name)
			requireHolder(t, l.With(lock.WithMaxWait(3*time.Second)).Acquire, n, owner, name)
		}
		release(t, lk)
	}},
	{"Inspect reports the holder and waiters", func(t *testing.T, b *harness) {
		n := b.name()
		one, other := b.locker(t, lock.WithOwner("one"), lock.WithFencing()),
			b.locker(t, lock.WithOwner("other"), lock.WithFencing())
		i := inspect(t, other, n)
		require.False(t, i.Held)
		require.Empty(t, i.Owner)
		lk := acquire(t, one, n)
		awaitAllNodes(t, other, n)
		got := make(chan *lock.Lock)
		go func() {
			lk, err := other.Acquire(testContext(t), n)
			if err != nil {
				t.Error(err)
			}
			got <- lk
		}()
		if b.Waiting != nil {
			ctx := testContext(t)
			for i = inspect(t, other, n); i.Waiting == 0; i = inspect(t, other, n) {
				require.NoError(t, ctx.Err(), "the waiter was never reported")
				time.Sleep(time.Millisecond)
			}
			require.Len(t, i.Waiters, 1)
			require.Equal(t, "other", i.Waiters[0].Owner)
			require.WithinDuration(t, time.Now(), i.Waiters[0].Since, timeout)
		}
		i = inspect(t, other, n)
		require.Equal(t, n, i.Name)
		require.True(t, i.Held)
		require.False(t, i.Foreign || i.Kept || i.Broken)
		require.Equal(t, "one", i.Owner)
		require.WithinDuration(t, time.Now(), i.Since, timeout)
		require.Positive(t, i.Remaining)
		require.LessOrEqual(t, i.Remaining, ttl)
		require.GreaterOrEqual(t, i.Fence, int64(lk.Fence()))
		release(t, lk)
		next := <-got
		require.Equal(t, "other", inspect(t, one, n).Owner, "a grant records the new owner")
		release(t, next)
	}},
	{"Break frees the lock when its holder releases", func(t *testing.T, b *harness) {
		n, operator := b.name(), b.locker(t, lock.WithOwner("eve"))
		for _, opts := range [][]lock.Option{
			nil, {lock.WithOwner("job"), lock.WithFencing()}, {lock.WithMinHold(time.Hour)},
		} {
			// Outlasts the holder's next renewal.
			lk := acquire(t, b.locker(t, opts...).With(lock.WithTTL(4*ttl)), n)
			require.NoError(t, operator.Break(testContext(t), n, "it hangs"))
			require.NoError(t, operator.Break(testContext(t), n, "it hangs"), "a second time changes nothing")
			i := inspect(t, operator, n)
			require.True(t, i.Held)
			require.True(t, i.Broken)
			require.Equal(t, "by eve: it hangs", i.Reason)
			cause := requireEnd(t, lk.Context())
			require.ErrorIs(t, cause, lock.ErrBroken)
			require.ErrorIs(t, cause, lock.ErrLost)
			require.ErrorContains(t, cause, "eve: it hangs")
			requireHeld(t, b.locker(t), n)
			require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrBroken)
			requireFree(t, b.locker(t), n)
		}
	}},
	{"Release succeeds before a break is noticed", func(t *testing.T, b *harness) {
		n := b.name()
		lk := acquire(t, b.locker(t, lock.WithTTL(time.Minute)), n)
		require.NoError(t, b.locker(t).Break(testContext(t), n, ""))
		require.NoError(t, lk.Release(testContext(t)))
		requireFree(t, b.locker(t), n)
	}},
	{"Break frees the lock when the lease expires", func(t *testing.T, b *harness) {
		n := b.name()
		lk := acquire(t, b.locker(t), n)
		require.NoError(t, b.locker(t).Break(testContext(t), n, ""))
		next := acquire(t, b.locker(t), n)
		require.Error(t, lk.Context().Err(), "the holder must be cancelled first")
		require.False(t, lk.Valid())
		release(t, next)
		require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
	}},
	{"BreakNow frees the lock immediately", func(t *testing.T, b *harness) {
		n := b.name()
		for _, opts := range [][]lock.Option{nil, {lock.WithOwner("job")}} {
			lk := acquire(t, b.locker(t, append(opts, lock.WithTTL(time.Hour))...), n)
			require.NoError(t, b.locker(t).BreakNow(testContext(t), n))
			requireFree(t, b.locker(t), n)
			require.ErrorIs(t, lk.Release(testContext(t)), lock.ErrLost)
		}
		release(t, acquire(t, b.locker(t, lock.WithMinHold(time.Hour)), n))
		i := inspect(t, b.locker(t), n)
		require.True(t, i.Kept)
		require.False(t, i.Held)
		require.NoError(t, b.locker(t).Break(testContext(t), n, ""), "a kept key is freed at once")
		requireFree(t, b.locker(t), n)
	}},
	{"an owner is never parsed as a mark", func(t *testing.T, b *harness) {
		n := b.name()
		for _, owner := range []string{"pod:broken-pipe-fixer", ":done", "a\\n:broken 1 2 3"} {
			lk := acquire(t, b.locker(t, lock.WithOwner(owner)), n)
			i := inspect(t, b.locker(t), n)
			require.Equal(t, owner, i.Owner)
			require.False(t, i.Broken || i.Kept || i.Foreign)
			require.NoError(t, b.locker(t).Break(testContext(t), n, ""))
			require.ErrorIs(t, requireEnd(t, lk.Context()), lock.ErrBroken)
			_ = lk.Release(testContext(t))
		}
	}},
	{"Break handles bad input and free or foreign locks", func(t *testing.T, b *harness) {
		l := b.locker(t)
		for _, err := range []error{l.Break(testContext(t), b.name(), ""), l.BreakNow(testContext(t), b.name())} {
			require.ErrorIs(t, err, lock.ErrNotHeld)
			require.ErrorAs(t, err, new(*lock.Error))
		}
		require.Error(t, l.Break(testContext(t), "", ""))
		require.ErrorContains(t, l.Break(testContext(t), b.name(), "two\nlines"), "unprintable")
		n := b.name()
		b.Overwrite(t, n)
		require.True(t, inspect(t, l, n).Foreign)
		require.NoError(t, l.Break(testContext(t), n, "another library's"))
		require.True(t, inspect(t, l, n).Broken)
		requireHeld(t, l, n)
		require.NoError(t, l.BreakNow(testContext(t), n))
		requireFree(t, l, n)
	}},
	{"List yields each matching lock once", func(t *testing.T, b *harness) {
		if b.Unlisted {
			t.Skip("Backend.Unlisted is set")
		}
		// A scan of a cluster can take long, and renewals are not the subject here.
		n, l := b.name(), b.locker(t, lock.WithOwner("one"), lock.WithTTL(time.Minute))
		var held []*lock.Lock
		for _, suffix := range []string{":a", ":b", ":*", "-no"} {
			held = append(held, acquire(t, l, n+suffix))
		}
		list := func(pattern string) (names []string) {
			for i, err := range b.locker(t).List(testContext(t), pattern) {
				require.NoError(t, err)
				require.Equal(t, "one", i.Owner)
				names = append(names, i.Name)
			}
			return names
		}
		require.ElementsMatch(t, []string{n + ":a", n + ":b", n + ":*"}, list(n+":*"))
		require.Equal(t, []string{n + ":*"}, list(n+`:\*`))
		require.Empty(t, list(n))
		for _, lk := range held {
			release(t, lk)
		}
		require.Empty(t, list(n+"*"))
	}},
}

// requireHolder checks that acquire fails with ErrHeld and names the owner. It
// retries, because a process short of CPU may time out before it learns the
// owner.
func requireHolder(
	t *testing.T, acquire func(context.Context, string) (*lock.Lock, error), name, owner, from string,
) {
	t.Helper()
	ctx := testContext(t)
	var e *lock.Error
	for e == nil || e.Holder == nil {
		require.NoError(t, ctx.Err(), "%s: %v", from, e)
		_, err := acquire(ctx, name)
		require.ErrorAs(t, err, &e, from)
	}
	require.ErrorIs(t, e, lock.ErrHeld, from)
	require.Equal(t, owner, e.Holder.Owner)
	require.WithinDuration(t, time.Now(), e.Holder.Since, timeout)
	require.ErrorContains(t, e, owner)
}

func inspect(t *testing.T, l *lock.Locker, name string) lock.Info {
	t.Helper()
	i, err := l.Inspect(testContext(t), name)
	require.NoError(t, err)
	return i
}
