package lock_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

func TestDoFollowsCallerContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		type key struct{}
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), time.Second)
		defer cancel()
		err := w.Locker(t).Do(ctx, "n", func(ctx context.Context) error {
			require.Equal(t, "v", ctx.Value(key{}))
			deadline, ok := ctx.Deadline()
			require.True(t, ok)
			require.Equal(t, time.Second, deadline.Sub(w.Start))
			<-ctx.Done()
			return context.Cause(ctx)
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrLost, "the caller's own deadline is not a loss")
		require.Equal(t, time.Second, w.Elapsed())
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestAcquireContextBoundsOnlyTheWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		type key struct{}
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), time.Second)
		lk, err := w.Locker(t).Acquire(ctx, "n")
		require.NoError(t, err)
		cancel()
		time.Sleep(time.Hour)
		require.True(t, lk.Valid())
		require.NoError(t, lk.Context().Err())
		require.Equal(t, "v", lk.Context().Value(key{}))
		_, ok := lk.Context().Deadline()
		require.False(t, ok)
		require.NoError(t, lk.Release(ctx), "a dead context must not keep the lock")
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestReleaseCancelsContextBeforeSending(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		held := w.Proxy.On(redistest.Any(), redistest.HoldRequest())
		start := time.Now()
		go func() { _ = lk.Release(context.Background()) }()
		<-lk.Context().Done()
		require.Zero(t, time.Since(start))
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
		require.True(t, w.Mini.Exists("lock:n"))
		synctest.Wait()
		held.Off()
	})
}

func TestContextValueWithDeepNesting(t *testing.T) {
	l := lock.New(redistest.Shared(t, redistest.Redis7).Client(t))
	const depth = 40 // if each doubled the work it would never end
	var nest func(ctx context.Context, i int) error
	nest = func(ctx context.Context, i int) error {
		require.Nil(t, ctx.Value("absent"))
		if i == depth {
			return nil
		}
		return l.Do(ctx, fmt.Sprint(t.Name(), i), func(ctx context.Context) error { return nest(ctx, i+1) })
	}
	require.NoError(t, nest(t.Context(), 0))
}

// Once Valid returns false, the lock's context must already be cancelled.
func TestValidFalseImpliesContextDone(t *testing.T) {
	l := lock.New(redistest.Shared(t, redistest.Redis7).Client(t))
	for i := range 50 {
		lk := testenv.Acquire(t, l, fmt.Sprint(t.Name(), i))
		var begun, over sync.WaitGroup
		for range 2 {
			begun.Add(1)
			over.Go(func() {
				begun.Done()
				for lk.Valid() {
				}
				if lk.Context().Err() == nil {
					t.Error("not yet")
				}
			})
		}
		begun.Wait()
		testenv.Release(t, lk)
		over.Wait()
	}
	require.Equal(t, "lock.Context", fmt.Sprint(testenv.Acquire(t, l, t.Name()).Context()),
		"printing must not read shared state")
}

// asking is a custom context that calls ask from Done, from Value and when an
// AfterFunc is stopped.
type asking struct {
	context.Context
	ask func()
}

func (a *asking) AfterFunc(f func()) func() bool {
	stop := context.AfterFunc(a.Context, f)
	return func() bool { a.ask(); return stop() }
}

func (a *asking) Done() <-chan struct{} { a.ask(); return a.Context.Done() }

// Value returns nil so that package context cannot find the embedded context.
func (a *asking) Value(any) any { a.ask(); return nil }

func TestDoCallsParentContextWithoutMutexHeld(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	rdb := server.Client(t)
	// Real time, because virtual time stops while a goroutine waits for a
	// mutex.
	l := lock.New(rdb, lock.WithTTL(time.Second))
	parent, cancel := context.WithCancel(t.Context())
	defer cancel()
	var held atomic.Pointer[lock.Lock]
	ctx := &asking{parent, func() {
		lk, returned := held.Load(), make(chan struct{})
		if lk == nil {
			return
		}
		go func() { lk.Valid(); close(returned) }()
		select {
		case <-returned:
		case <-time.After(5 * time.Second):
			t.Error("the lock's mutex is held")
		}
	}}
	section := func(lost bool) error {
		defer held.Store(nil)
		return l.Do(ctx, t.Name(), func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			held.Store(lk)
			if lost {
				rdb.Del(context.Background(), "lock:"+t.Name())
				<-ctx.Done()
			}
			return nil
		})
	}
	require.NoError(t, section(false))
	require.ErrorIs(t, section(true), lock.ErrLost)
}

// A helper that skips locking for its holder relies on this.
func TestLockFoundAfterReleaseIsNotValid(t *testing.T) {
	l := lock.NewWithStore(locktest.New(t))
	var detached context.Context
	require.NoError(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
		detached = context.WithoutCancel(ctx)
		return nil
	}))
	lk, found := lock.FromContextByName(detached, "n")
	require.True(t, found)
	require.False(t, lk.Valid())
	require.NoError(t, l.TryDo(detached, "n", context.Cause), "the helper can take the lock itself")
}

func TestFromContextByNameManyNames(t *testing.T) {
	l := lock.NewWithStore(locktest.New(t), lock.WithTTL(time.Hour))
	names := make([]string, 10_000)
	for i := range names {
		names[i] = strconv.Itoa(i)
	}
	require.NoError(t, l.DoAll(t.Context(), names, func(ctx context.Context) error {
		for _, name := range names {
			lk, ok := lock.FromContextByName(ctx, name)
			require.True(t, ok)
			require.Equal(t, name, lk.Name())
			require.ErrorIs(t, l.TryDo(ctx, name, succeed), lock.ErrReentrant)
		}
		_, ok := lock.FromContextByName(ctx, "other")
		require.False(t, ok)
		return l.TryDo(ctx, "5 and a half", succeed)
	}))
}

// The time per lookup must not grow with the number of names.
func BenchmarkFromContextByName(b *testing.B) {
	for _, n := range []int{1000, 10_000} {
		b.Run(strconv.Itoa(n), func(b *testing.B) {
			names := make([]string, n)
			for i := range names {
				names[i] = strconv.Itoa(i)
			}
			all := testenv.Must(lock.NewWithStore(locktest.New(b)).AcquireAll(b.Context(), names))
			for i := 0; b.Loop(); i++ {
				lock.FromContextByName(all.Context(), names[i%n])
			}
			require.NoError(b, all.Release(b.Context()))
		})
	}
}
