package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestConcurrentlyLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Concurrently(10*maxConcurrent, func(int) { time.Sleep(100 * time.Millisecond) })
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestConcurrentlyOverlapsTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Concurrently(16*maxConcurrent, func(int) { time.Sleep(2 * time.Second) })
		require.Equal(t, 2*time.Second+stallTimeout, time.Since(start))
	})
}
