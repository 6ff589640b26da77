package lockprom_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/lockprom"
	"github.com/lock/lock/locktest"
)

var groupByName = lockprom.WithGroup(func(name string) string { return name })

// scrape returns each series under its name and label values, joined by "/". The
// value of a histogram is its count.
func scrape(t *testing.T, c prometheus.Collector) map[string]float64 {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	require.NoError(t, err)
	series := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			key := family.GetName()
			for _, label := range m.GetLabel() {
				key += "/" + label.GetValue()
			}
			series[key] = m.GetGauge().GetValue() + m.GetCounter().GetValue() +
				float64(m.GetHistogram().GetSampleCount())
		}
	}
	return series
}

func requireOldest(t *testing.T, m *lockprom.Metrics, hold, wait time.Duration) {
	t.Helper()
	series := scrape(t, m)
	require.Equal(t, hold.Seconds(), series["lock_oldest_hold_seconds/"], "hold")
	require.Equal(t, wait.Seconds(), series["lock_oldest_wait_seconds/"], "wait")
}

// newLocker returns a Locker that reports to m and is drained after the test.
func newLocker(t *testing.T, m *lockprom.Metrics) *lock.Locker {
	l := lock.NewWithStore(locktest.New(t), lock.WithObserver(m.Observe))
	t.Cleanup(func() { require.NoError(t, l.Wait(context.Background())) })
	return l
}

func hang(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestNewExportsZeros(t *testing.T) {
	for _, m := range []*lockprom.Metrics{lockprom.New(), lockprom.New(groupByName)} {
		names := map[string]bool{}
		for key, value := range scrape(t, m) {
			require.Zero(t, value, key)
			names[strings.Split(key, "/")[0]] = true
		}
		require.Len(t, names, 16)
	}
}

func TestGroupOverflow(t *testing.T) {
	for limit, m := range map[int]*lockprom.Metrics{
		100: lockprom.New(groupByName),
		3:   lockprom.New(groupByName, lockprom.WithMaxGroups(3)),
	} {
		for i := range 901 {
			m.Observe(lock.Event{Kind: lock.Granted, Name: strconv.Itoa(i % 900)})
		}
		series := scrape(t, m)
		require.EqualValues(t, 900-limit, series["lock_held/_overflow"])
		require.EqualValues(t, 2, series["lock_held/0"])
		require.NotContains(t, series, "lock_held/"+strconv.Itoa(limit))
	}
	require.Panics(t, func() { lockprom.WithMaxGroups(0) })
}

func TestOldestStuckAmongHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New()
		l := newLocker(t, m)
		stuck, err := l.Acquire(t.Context(), "stuck")
		require.NoError(t, err)
		defer stuck.Release(t.Context()) // or the cleanup would hang after a failure
		for range 5 {
			require.NoError(t, l.Do(t.Context(), "healthy", noop))
			require.ErrorIs(t, l.TryDo(t.Context(), "stuck", noop), lock.ErrHeld)
			time.Sleep(time.Minute)
		}
		requireOldest(t, m, 5*time.Minute, 0)
		for range 2 {
			go l.Do(t.Context(), "stuck", noop)
			time.Sleep(time.Minute)
		}
		requireOldest(t, m, 7*time.Minute, 2*time.Minute)
		require.NoError(t, stuck.Release(t.Context()))
		require.NoError(t, l.Wait(t.Context()))
		requireOldest(t, m, 0, 0)
	})
}

func TestLongLivedCountsOnlyAsHeldAndWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New(lockprom.WithLongLived(func(name string) bool { return name == "batch" }))
		l := newLocker(t, m)
		for range 2 {
			go l.Do(t.Context(), "batch", hang)
		}
		time.Sleep(time.Minute)
		requireOldest(t, m, 0, 0)
		require.EqualValues(t, 1, scrape(t, m)["lock_held/"])
		require.EqualValues(t, 1, scrape(t, m)["lock_waiting/"])
	})
}

func TestSlackOmitsShortLeaseFromQueue(t *testing.T) {
	m := lockprom.New()
	m.Observe(lock.Event{Kind: lock.Granted, From: lock.Passed})
	m.Observe(lock.Event{Kind: lock.Renewed, TTL: time.Minute})
	require.Zero(t, scrape(t, m)["lock_renewal_slack_ratio/"])
}
