package pubsub_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/lock/lock/internal/pubsub"
	"github.com/lock/lock/internal/redistest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// hubEnv is a Hub whose server is behind a fault proxy.
type hubEnv struct {
	proxy  *redistest.Proxy
	direct *redis.Client
	hub    *pubsub.Hub
}

func inVirtualTime(t *testing.T, f func(t *testing.T, env *hubEnv)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		p := redistest.ProxyMini(t, m)
		env := &hubEnv{proxy: p, direct: redistest.MiniClient(t, m), hub: pubsub.New(p.Client(t))}
		t.Cleanup(func() { require.NoError(t, env.hub.Wait(context.Background())) })
		f(t, env)
	})
}

// listen counts wake-ups.
func (env *hubEnv) listen(t *testing.T, name string) (woken *int, stop func()) {
	t.Helper()
	woken = new(int)
	stop, err := env.hub.Subscribe(t.Context(), name, false, func(string) { *woken++ })
	require.NoError(t, err)
	return woken, stop
}

func (env *hubEnv) publish(t *testing.T, name string) int64 {
	t.Helper()
	n, err := env.direct.Publish(t.Context(), name, "").Result()
	require.NoError(t, err)
	synctest.Wait()
	return n
}

func TestSubscribeDeliversUntilStopped(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		a, stopA := env.listen(t, "a")
		again, stopAgain := env.listen(t, "a")
		b, stopB := env.listen(t, "b")
		require.EqualValues(t, 1, env.publish(t, "a"), "subscribers share one connection")
		require.Equal(t, []int{1, 1, 0}, []int{*a, *again, *b})
		stopA()
		stopA()
		env.publish(t, "a")
		require.Equal(t, []int{1, 2, 0}, []int{*a, *again, *b})
		stopAgain()
		synctest.Wait()
		require.Zero(t, env.publish(t, "a"), "it is unsubscribed")
		env.publish(t, "b")
		require.Equal(t, 1, *b)
		stopB()
	})
}

func TestSubscribeImmediatelyAfterStop(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		_, stop := env.listen(t, "a")
		for range 100 {
			stop()
			var woken *int
			woken, stop = env.listen(t, "a")
			env.publish(t, "a")
			require.Equal(t, 1, *woken)
		}
		stop()
	})
}

func TestSubscribeReconnectsAndWakesListeners(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		a, stopA := env.listen(t, "a")
		b, stopB := env.listen(t, "b")
		env.proxy.RefuseAll()
		env.proxy.Cut()
		time.Sleep(30 * time.Second)
		synctest.Wait()
		require.Zero(t, *a)
		dials := env.proxy.Count(redistest.Cmd("HELLO"))
		env.proxy.Heal()
		time.Sleep(3 * time.Second)
		synctest.Wait()
		require.Equal(t, []int{1, 1}, []int{*a, *b}, "something may have been missed")
		require.LessOrEqual(t, env.proxy.Count(redistest.Cmd("HELLO")), dials+1)
		require.EqualValues(t, 1, env.publish(t, "a"))
		require.Equal(t, 2, *a)
		stopA()
		stopB()
	})
}

func TestSubscribeReplacesHalfOpenConnection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		a, stop := env.listen(t, "a")
		env.proxy.Silence()
		time.Sleep(25 * time.Second) // several connections get no reply
		env.proxy.Heal()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		require.Positive(t, *a)
		*a = 0
		require.EqualValues(t, 1, env.publish(t, "a"))
		require.Equal(t, 1, *a)
		stop()
	})
}

func TestSubscribeFailsOnTimeoutOrRefusal(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		env.proxy.Silence()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		start := time.Now()
		_, err := env.hub.Subscribe(ctx, "a", false, func(string) {})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second/2, time.Since(start))
		env.proxy.Heal()
		time.Sleep(10 * time.Second)

		env.proxy.RefuseAll()
		_, err = env.hub.Subscribe(t.Context(), "a", false, func(string) {})
		require.Error(t, err)
		require.NotErrorIs(t, err, errors.ErrUnsupported, "a retry may succeed")
		env.proxy.Heal()
		time.Sleep(3 * time.Second) // the failing subscriber is closed

		denial := env.proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.ReplyError("NOPERM this user has no permissions"))
		for range 2 {
			_, err = env.hub.Subscribe(t.Context(), "a", false, func(string) {})
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "NOPERM")
		}
		require.Equal(t, 1, denial.Hits())
	})
}

func TestHubClosesIdleConnection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		for i := range 3 {
			_, stop := env.listen(t, "a")
			stop()
			if i < 2 {
				time.Sleep(500 * time.Millisecond) // not long enough
			}
		}
		require.Equal(t, 3, env.proxy.Count(redistest.Cmd("SUBSCRIBE")))
		require.Equal(t, 2, env.proxy.Count(redistest.Cmd("HELLO")),
			"one connection tries sharded pub/sub, the next classic")
		time.Sleep(2 * time.Second)
		_, stop := env.listen(t, "a")
		require.Equal(t, 3, env.proxy.Count(redistest.Cmd("HELLO")))
		stop()
		start := time.Now()
		require.NoError(t, env.hub.Wait(t.Context()), "Wait does not wait for the linger period")
		require.Zero(t, time.Since(start))
	})
}
