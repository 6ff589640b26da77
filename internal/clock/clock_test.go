package clock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheBoundsEncloseTheTruth(t *testing.T) {
	for range 1000 {
		low, high := AtLeast(), AtMost()
		require.LessOrEqual(t, low, high)
		require.GreaterOrEqual(t, high, time.Duration(0))
	}
}

// In a bubble Go's clock is another, which says nothing of the machine's.
func TestTheBoundsAreTheSameInABubble(t *testing.T) {
	outside := AtLeast()
	synctest.Test(t, func(t *testing.T) {
		for range 3 {
			time.Sleep(time.Hour)
			low, high := AtLeast(), AtMost()
			require.LessOrEqual(t, low, high)
			require.InDelta(t, outside, high, float64(time.Minute))
		}
	})
}
