package semaphore_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// Redis serves nobody during a sweep, and the list of free permits can be 3 KB.
func TestSweepWritesFreePermitsOnce(t *testing.T) {
	const permits = 60
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, permits).With(lock.WithFencing())
		claim := func(ttl time.Duration) int {
			return int(testenv.Must(l.TryClaim(t.Context(), "x", "", ttl)).Fence % 1000)
		}
		claim(time.Minute)
		for range permits - 1 {
			claim(time.Second)
		}
		time.Sleep(2 * time.Second)

		before := w.Mini.CommandCount()
		require.Equal(t, 1, claim(time.Second))
		require.Less(t, w.Mini.CommandCount()-before, 4*permits, "a permit needs only HGET, HDEL and HLEN")
		for index := 2; index < permits; index++ {
			require.Equal(t, index, claim(time.Second))
		}
	})
}

// After a Resize, the hash outlives its last permit.
func TestSweepOfAllPermitsKeepsTheirIndexes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2).With(lock.WithFencing())
		testenv.Must(l.TryClaim(t.Context(), "x", "", time.Second))
		require.NoError(t, semaphore.Resize(t.Context(), w.Proxy.Client(t), l.Key("x"), 1))
		time.Sleep(2 * time.Second)
		testenv.Must(l.Inspect(t.Context(), "x")) // sweeps, and grants nothing
		require.Zero(t, testenv.Must(l.TryClaim(t.Context(), "x", "", time.Second)).Fence%1000)
	})
}
