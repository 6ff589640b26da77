package pubsub_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/pubsub"
	"github.com/lock/lock/internal/redistest"
)

// atEachPhase runs f at several moments between two pings of a subscription to "a".
func atEachPhase(t *testing.T, f func(t *testing.T, env *hubEnv, woken *int)) {
	t.Helper()
	for phase := time.Millisecond; phase < 2*time.Second; phase += 333 * time.Millisecond {
		inVirtualTime(t, func(t *testing.T, env *hubEnv) {
			woken, stop := env.listen(t, "a")
			defer stop()
			time.Sleep(10*time.Second + phase)
			f(t, env, woken)
		})
	}
}

func TestHalfOpenConnectionIsReplacedWithinFiveSeconds(t *testing.T) {
	atEachPhase(t, func(t *testing.T, env *hubEnv, woken *int) {
		env.proxy.HalfOpen()
		time.Sleep(5*time.Second + 50*time.Millisecond) // with the first backoff
		synctest.Wait()
		require.Equal(t, 1, *woken, "a message may have been missed")
		env.publish(t, "a")
		require.Equal(t, 2, *woken)
	})
}

func TestConnectionSurvivesStallOfUnderThreeSeconds(t *testing.T) {
	atEachPhase(t, func(t *testing.T, env *hubEnv, woken *int) {
		env.proxy.Silence()
		time.Sleep(3*time.Second - 2*time.Millisecond)
		env.proxy.Heal()
		time.Sleep(time.Minute)
		require.Zero(t, *woken)
	})
}

func TestConnectionSurvivesLongRoundTrips(t *testing.T) {
	atEachPhase(t, func(t *testing.T, env *hubEnv, woken *int) {
		env.proxy.Latency(2 * time.Second)
		time.Sleep(time.Minute)
		require.Zero(t, *woken)
	})
}

func TestOnlyQuietConnectionIsPinged(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		_, stop := env.listen(t, "a")
		defer stop()
		for range 20 {
			time.Sleep(900 * time.Millisecond)
			env.publish(t, "a")
		}
		require.Zero(t, env.proxy.Count(redistest.Cmd("PING")))
		time.Sleep(time.Minute)
		require.InDelta(t, 30, env.proxy.Count(redistest.Cmd("PING")), 1)
	})
}

// The Hub waits up to two seconds between its attempts, and a waiter could not poll meanwhile.
func TestSubscribeFailsAtOnceWhileConnectionsFail(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		refuse := env.proxy.On(redistest.Cmd("HELLO"), redistest.Refuse())
		_, err := env.hub.Subscribe(t.Context(), "a", false, func(string) {})
		require.Error(t, err)
		subscribe := func() error {
			time.Sleep(250 * time.Millisecond)
			began := time.Now()
			stop, err := env.hub.Subscribe(t.Context(), "a", false, func(string) {})
			require.Zero(t, time.Since(began))
			if err == nil {
				stop()
			}
			return err
		}
		for range 240 {
			_, found := errors.AsType[*pubsub.ConnectionError](subscribe())
			require.True(t, found)
		}
		require.Less(t, env.proxy.Connections(), 70, "the backoff applies")
		refuse.Off()
		for began := time.Now(); subscribe() != nil; {
			require.LessOrEqual(t, time.Since(began), 2*time.Second)
		}
	})
}

// movable is a cluster client whose slots all belong to primary.
type movable struct {
	redis.UniversalClient
	primary *redis.Client
}

func (m *movable) MasterForKey(context.Context, string) (*redis.Client, error) { return m.primary, nil }

func TestSubscribeLeavesFailingPrimaryThatIsReplaced(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, env *hubEnv) {
		cluster := &movable{primary: env.proxy.Client(t)}
		env.hub = pubsub.New(cluster)
		env.proxy.RefuseAll()
		_, err := env.hub.Subscribe(t.Context(), "a", true, func(string) {})
		require.Error(t, err)
		cluster.primary = env.direct
		_, stop := env.listen(t, "a")
		defer stop()
		require.EqualValues(t, 1, env.publish(t, "a"))
	})
}

func TestSlowConnectionFailsSubscribeButStaysOpen(t *testing.T) {
	for delay, fails := range map[time.Duration]bool{999 * time.Millisecond: false, 3 * time.Second: true} {
		inVirtualTime(t, func(t *testing.T, env *hubEnv) {
			env.proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.DelayReply(delay)).Times(1)
			began := time.Now()
			stop, err := env.hub.Subscribe(t.Context(), "a", false, func(string) {})
			require.Equal(t, fails, err != nil)
			require.Equal(t, min(delay, time.Second), time.Since(began))
			for err != nil && time.Since(began) <= delay {
				time.Sleep(300 * time.Millisecond)
				stop, err = env.hub.Subscribe(t.Context(), "a", false, func(string) {})
			}
			require.NoError(t, err)
			stop()
			require.Equal(t, 2, env.proxy.Connections(), "one tries sharded pub/sub, the next classic")
		})
	}
}
