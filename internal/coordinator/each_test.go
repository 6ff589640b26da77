package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEachLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Concurrently(10*atOnce, func(int) { time.Sleep(100 * time.Millisecond) })
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestEachOverlapsTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Concurrently(16*atOnce, func(int) { time.Sleep(2 * time.Second) })
		require.Equal(t, 2*time.Second+4*stall, time.Since(start))
	})
}
