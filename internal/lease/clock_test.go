package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheBoundsEncloseTheTruth(t *testing.T) {
	for range 1000 {
		low, high := SuspendedAtLeast(), SuspendedAtMost()
		require.LessOrEqual(t, low, high)
		require.GreaterOrEqual(t, high, time.Duration(0))
	}
}

// In a bubble Go's clock is another, which says nothing of the machine's.
func TestTheBoundsAreTheSameInABubble(t *testing.T) {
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
