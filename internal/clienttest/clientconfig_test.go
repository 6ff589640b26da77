package clienttest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/semaphore"
)

func TestRenewSurvivesOpenCircuitBreaker(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		b := new(breaker)
		rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.Limiter = w.Inline, b })
		l := lock.New(rdb, lock.WithTTL(3*time.Second))
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(500 * time.Millisecond)
		b.open.Store(true)
		_, err := l.TryAcquire(t.Context(), "other")
		require.ErrorIs(t, err, errBreaker)
		require.NotErrorIs(t, err, lock.ErrUnknown, "nothing was sent")
		require.NotErrorIs(t, err, lock.ErrHeld)
		waiter := testenv.Wait(t, l, "waited for")
		time.Sleep(1800 * time.Millisecond)
		b.open.Store(false)
		testenv.Release(t, waiter.Lock(t))
		time.Sleep(10 * time.Second)
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
		require.Empty(t, w.Mini.Keys())
	})
}

func TestAcquireRetriesStaleProvidedCredentials(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.RequireAuth("new")
		defer w.Mini.RequireAuth("")
		var password atomic.Value
		password.Store("old")
		provided := w.Proxy.Client(t, func(o *redis.Options) {
			o.ContextTimeoutEnabled = w.Inline
			o.CredentialsProviderContext = func(context.Context) (string, string, error) {
				return "", password.Load().(string), nil
			}
		})
		constant := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.Password = w.Inline, "old" })
		_, err := lock.New(constant).Acquire(t.Context(), "n")
		require.ErrorContains(t, err, "WRONGPASS")
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.Less(t, w.Elapsed(), time.Second, "the error is permanent")
		waiter := testenv.Wait(t, lock.New(provided), "n")
		time.Sleep(1500 * time.Millisecond)
		require.False(t, waiter.Served())
		password.Store("new")
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestAcquireReportsPlainClientOnClusterNode(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		moved := w.Proxy.On(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.ReplyError("MOVED 1234 127.0.0.1:7001"))
		l := w.Locker(t)
		run := func(context.Context) error { return errors.New("must not run") }
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := l.TryAcquire(ctx, "n")
		for _, err := range []error{err, l.Do(ctx, "n", run), l.With(lock.WithFencing()).Do(ctx, "n", run)} {
			require.ErrorContains(t, err, "MOVED 1234")
			require.ErrorContains(t, err, "ClusterClient")
			require.NotErrorIs(t, err, lock.ErrUnknown)
			require.NotErrorIs(t, err, lock.ErrHeld)
		}
		require.Less(t, w.Elapsed(), time.Second)
		moved.Off()
	})
}

// breaker is a circuit breaker.
type breaker struct{ open atomic.Bool }

var errBreaker = errors.New("circuit breaker is open")

func (b *breaker) Allow() error {
	if b.open.Load() {
		return errBreaker
	}
	return nil
}

func (b *breaker) ReportResult(error) {}

// Each process chooses the active database of a MultiDBClient by itself.
func TestNewRefusesMultiDBClient(t *testing.T) {
	var databases []redis.MultiDBClientConfig
	for range 2 {
		options := &redis.Options{Addr: miniredis.RunT(t).Addr()}
		databases = append(databases, redis.MultiDBClientConfig{Options: options})
	}
	multi, err := redis.NewMultiDBClient(t.Context(), &redis.MultiDBOptions{Clients: databases})
	require.NoError(t, err)
	defer multi.Close()
	a, b := redis.NewClient(databases[0].Options), redis.NewClient(databases[1].Options)
	defer a.Close()
	defer b.Close()

	const want = "lock: redis.MultiDBClient may move a name to another server when one is slow or down, " +
		"so a lock could have two holders; use a redis.Client or a redis.ClusterClient"
	type wrapper struct{ redis.UniversalClient }
	for _, rdb := range []redis.UniversalClient{
		multi, wrapper{multi}, &wrapper{&wrapper{multi}}, struct{ *redis.MultiDBClient }{multi},
	} {
		for name, use := range map[string]func(){
			"lock.New":         func() { lock.New(rdb) },
			"semaphore.New":    func() { semaphore.New(rdb, 2) },
			"semaphore.Resize": func() { _ = semaphore.Resize(t.Context(), rdb, "semaphore:lock:n", 2) },
			"redlock.New":      func() { redlock.New([]redis.UniversalClient{a, b, rdb}) },
			"Fence.Get":        func() { lock.Fence(1).Get(t.Context(), rdb, "key") },
			"Fence.Set":        func() { _ = lock.Fence(1).Set(t.Context(), rdb, "key", "value") },
		} {
			require.PanicsWithValue(t, want, use, "%s on %T", name, rdb)
		}
	}
}
