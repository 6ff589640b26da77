package coordinator_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// eightProcesses returns Lockers on one server, each with its own slow connections.
func eightProcesses(t *testing.T, opts ...lock.Option) (lockers []*lock.Locker) {
	server := redistest.Mini(t)
	for range 8 {
		link := redistest.ProxyMini(t, server)
		link.Latency(3 * time.Millisecond)
		l := lock.New(link.Client(t), opts...)
		t.Cleanup(func() { testenv.Settle(t, l) })
		lockers = append(lockers, l)
	}
	return lockers
}

func work(context.Context) error {
	time.Sleep(2 * time.Millisecond)
	return nil
}

// underArrivals returns the median and the 95th percentile of the latency of calls
// that arrive at random times for one name.
func underArrivals(t *testing.T, perSecond int, opts ...lock.Option) (median, tail time.Duration) {
	const warmUp = 100
	latencies := make([]time.Duration, warmUp+600)
	synctest.Test(t, func(t *testing.T) {
		lockers, random := eightProcesses(t, opts...), rand.New(rand.NewPCG(1, 1))
		var wg sync.WaitGroup
		for i := range latencies {
			time.Sleep(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(perSecond)))
			l, due := lockers[random.IntN(len(lockers))], time.Now()
			wg.Go(func() {
				assert.NoError(t, l.Do(t.Context(), "n", work))
				latencies[i] = time.Since(due)
			})
		}
		wg.Wait()
	})
	latencies = slices.Sorted(slices.Values(latencies[warmUp:]))
	return latencies[len(latencies)/2], latencies[len(latencies)*95/100]
}

func TestLingerKeepsTailLatencyUnderRandomArrivals(t *testing.T) {
	testenv.SkipIfShort(t, "thousands of scripts on miniredis")
	for _, perSecond := range []int{90, 160} {
		_, plain := underArrivals(t, perSecond)
		_, lingering := underArrivals(t, perSecond, lock.WithLinger(5*time.Millisecond))
		require.Less(t, lingering, plain*3/2, "%d a second", perSecond)
	}
}

// loopFor returns the number of cycles that eight processes complete in a second,
// if each pauses after its release.
func loopFor(t *testing.T, pause time.Duration, opts ...lock.Option) (cycles int) {
	synctest.Test(t, func(t *testing.T) {
		lockers, end := eightProcesses(t, opts...), time.Now().Add(time.Second)
		var mu sync.Mutex
		var wg sync.WaitGroup
		for _, l := range lockers {
			wg.Go(func() {
				for time.Now().Before(end) {
					assert.NoError(t, l.Do(t.Context(), "n", work))
					mu.Lock()
					cycles++
					mu.Unlock()
					time.Sleep(pause)
				}
			})
		}
		wg.Wait()
	})
	return cycles
}

func TestLingerCostsNoThroughputIfCallersReturnLate(t *testing.T) {
	const d = 5 * time.Millisecond
	require.Greater(t, loopFor(t, 2*d, lock.WithLinger(d)), loopFor(t, 2*d)*9/10)
}

func TestLingerRaisesThroughputIfCallersReturnInTime(t *testing.T) {
	const d = 5 * time.Millisecond
	require.Greater(t, loopFor(t, 0, lock.WithLinger(d)), loopFor(t, 0)*3/2)
}
