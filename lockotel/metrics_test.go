package lockotel_test

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
	"github.com/lock/lock/lockotel"
	"github.com/lock/lock/locktest"
)

type metricsByName map[string]metricdata.Aggregation

// newTelemetry returns a Telemetry and a function that collects its metrics.
func newTelemetry(t *testing.T, opts ...lockotel.Option) (*lockotel.Telemetry, func() metricsByName) {
	t.Helper()
	reader := sdkmetric.NewManualReader()
	provider := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
	telemetry, err := lockotel.New(append(opts, lockotel.WithMeterProvider(provider))...)
	require.NoError(t, err)
	return telemetry, func() metricsByName {
		var all metricdata.ResourceMetrics
		require.NoError(t, reader.Collect(t.Context(), &all))
		metrics := metricsByName{}
		for _, m := range all.ScopeMetrics[0].Metrics {
			metrics[m.Name] = m.Data
		}
		return metrics
	}
}

func TestNewExportsZeros(t *testing.T) {
	_, collect := newTelemetry(t)
	require.Len(t, collect(), 13, "all but the histograms")
	require.Len(t, collect()["lock.losses"].(metricdata.Sum[int64]).DataPoints, 3)
}

// A Prometheus exporter appends a unit to the metric's name, unless the unit is in braces.
func TestUnitsNameWhatIsCounted(t *testing.T) {
	reader := sdkmetric.NewManualReader()
	_, err := lockotel.New(lockotel.WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))))
	require.NoError(t, err)
	var all metricdata.ResourceMetrics
	require.NoError(t, reader.Collect(t.Context(), &all))
	names := map[string][]string{}
	for _, m := range all.ScopeMetrics[0].Metrics {
		names[m.Unit] = append(names[m.Unit], m.Name)
		slices.Sort(names[m.Unit])
	}
	require.Equal(t, map[string][]string{
		"s":         {"lock.oldest_hold", "lock.oldest_wait"},
		"{caller}":  {"lock.fallbacks", "lock.grace_period.hits", "lock.wait.timeouts", "lock.waiting"},
		"{cleanup}": {"lock.cleanups"},
		"{lock}":    {"lock.held", "lock.losses", "lock.refusals", "lock.release.failures", "lock.restores"},
		"{renewal}": {"lock.renewal.failures"},
	}, names)
}

func TestObserveDataLoss(t *testing.T) {
	telemetry, collect := newTelemetry(t)
	for _, kind := range []lock.EventKind{lock.Waiting, lock.GracePeriod, lock.Restored, lock.Restored} {
		telemetry.Observe(lock.Event{Kind: kind, Context: t.Context(), At: time.Now().Add(-time.Minute)})
	}
	for name, want := range map[string]int64{
		"lock.grace_period.hits": 1, "lock.restores": 2, "lock.waiting": 1, "lock.held": 0,
	} {
		require.Equal(t, want, collect()[name].(metricdata.Sum[int64]).DataPoints[0].Value, name)
	}
	require.Positive(t, collect()["lock.oldest_wait"].(metricdata.Gauge[float64]).DataPoints[0].Value)
}

func TestObserveLossAfterRelease(t *testing.T) {
	telemetry, collect := newTelemetry(t)
	telemetry.Observe(lock.Event{Kind: lock.LostAfterRelease, Context: t.Context(), Err: lock.ErrLost})
	var losses int64
	for _, point := range collect()["lock.losses"].(metricdata.Sum[int64]).DataPoints {
		losses += point.Value
	}
	require.EqualValues(t, 1, losses)
	require.Zero(t, collect()["lock.held"].(metricdata.Sum[int64]).DataPoints[0].Value)
}

// The tests of lockprom cover which calls count, since both exporters have the same tracker.
func TestTimeoutsCountOnlyWaitsThatRanOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		telemetry, collect := newTelemetry(t)
		store, noop := locktest.New(t), func(context.Context) error { return nil }
		l := lock.NewWithStore(store, lock.WithObserver(telemetry.Observe), lock.WithMaxWait(time.Second))
		store.Take("n", time.Minute)
		for range 3 {
			require.ErrorIs(t, l.Do(t.Context(), "n", noop), lock.ErrHeld)
			require.ErrorIs(t, l.TryDo(t.Context(), "n", noop), lock.ErrHeld)
		}
		require.NoError(t, l.Wait(t.Context()))
		require.EqualValues(t, 3, collect()["lock.wait.timeouts"].(metricdata.Sum[int64]).DataPoints[0].Value)
	})
}

func TestHistogramBoundsFitUnit(t *testing.T) {
	telemetry, collect := newTelemetry(t)
	for _, d := range []time.Duration{time.Millisecond, 200 * time.Millisecond, 2 * time.Second} {
		for _, kind := range []lock.EventKind{lock.Granted, lock.Renewed, lock.Released} {
			telemetry.Observe(lock.Event{
				Kind: kind, Context: t.Context(), Took: d, Left: d, TTL: 3 * time.Second,
			})
		}
	}
	for _, name := range []string{"lock.wait.duration", "lock.hold.duration", "lock.renewal.slack"} {
		point := collect()[name].(metricdata.Histogram[float64]).DataPoints[0]
		require.EqualValues(t, 1, slices.Max(point.BucketCounts), name)
	}
}

func TestSlackOmitsShortLeaseFromQueue(t *testing.T) {
	telemetry, collect := newTelemetry(t)
	telemetry.Observe(lock.Event{Kind: lock.Granted, Context: t.Context(), From: lock.Passed})
	telemetry.Observe(lock.Event{Kind: lock.Renewed, Context: t.Context(), TTL: time.Minute})
	require.NotContains(t, collect(), "lock.renewal.slack")
}

func TestGroupOverflowConcurrent(t *testing.T) {
	telemetry, collect := newTelemetry(t,
		lockotel.WithGroup(func(name string) string { return name }), lockotel.WithMaxGroups(3))
	ctx := trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(
		trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}}))
	var wg sync.WaitGroup
	for i := range 900 {
		e := lock.Event{Kind: lock.Granted, ID: uint64(i), Name: strconv.Itoa(i), Context: ctx}
		wg.Go(func() { telemetry.Observe(e) })
	}
	wg.Wait()
	held := map[string]int64{}
	for _, point := range collect()["lock.held"].(metricdata.Sum[int64]).DataPoints {
		group, _ := point.Attributes.Value("lock.group")
		held[group.AsString()] = point.Value
	}
	require.Len(t, held, 4)
	require.EqualValues(t, 897, held["_overflow"])
}

func TestOldestWithTwoExporters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, collectFirst := newTelemetry(t)
		second, collectSecond := newTelemetry(t, lockotel.WithLongLived(func(string) bool { return true }))
		l := lock.NewWithStore(locktest.New(t), lock.WithObserver(func(e lock.Event) {
			first.Observe(e)
			second.Observe(e)
		}))
		t.Cleanup(func() { require.NoError(t, l.Wait(context.Background())) })
		for range 2 {
			go l.Do(t.Context(), "n", func(ctx context.Context) error { <-ctx.Done(); return nil })
			time.Sleep(time.Minute)
		}
		for name, age := range map[string]float64{"lock.oldest_hold": 120, "lock.oldest_wait": 60} {
			require.Equal(t, age, collectFirst()[name].(metricdata.Gauge[float64]).DataPoints[0].Value)
			require.Zero(t, collectSecond()[name].(metricdata.Gauge[float64]).DataPoints[0].Value)
		}
		require.Contains(t, collectSecond(), "lock.wait.duration")
	})
}
