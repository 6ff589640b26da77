package pubsub_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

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
