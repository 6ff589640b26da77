package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSuspendedBoundsAreOrdered(t *testing.T) {
	for range 1000 {
		low, high := SuspendedAtLeast(), SuspendedAtMost()
		require.LessOrEqual(t, low, high)
		require.GreaterOrEqual(t, high, time.Duration(0))
	}
}

// The fake clock of synctest must not affect the bounds.
func TestSuspendedBoundsIgnoreFakeClock(t *testing.T) {
	outside := SuspendedAtLeast()
	synctest.Test(t, func(t *testing.T) {
		for range 3 {
			time.Sleep(time.Hour)
			low, high := SuspendedAtLeast(), SuspendedAtMost()
			require.LessOrEqual(t, low, high)
			require.InDelta(t, outside, high, float64(time.Minute))
		}
	})
}
