package lockotel_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/lockotel"
	"github.com/lock/lock/locktest"
)

func TestSpansOfReusedContextsStayInTheirTraces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spans := tracetest.NewSpanRecorder()
		tracing := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
		telemetry, collect := newTelemetry(t, lockotel.WithTracerProvider(tracing))
		l := lock.NewWithStore(locktest.New(t), lock.WithObserver(telemetry.Observe),
			lock.WithMaxWait(time.Millisecond))
		want, got := map[trace.TraceID][]string{}, map[trace.TraceID][]string{}
		for i := range 200 {
			ctx, name := t.Context(), strconv.Itoa(i)
			if i%2 == 0 {
				ctx, _ = tracing.Tracer("test").Start(ctx, "request")
				want[trace.SpanContextFromContext(ctx).TraceID()] = []string{
					"lock wait", "lock hold", "lock wait", "lock wait", "lock hold",
				}
			}
			var lk *lock.Lock
			contexttest.Call(ctx, t, func(ctx context.Context) {
				require.NoError(t, l.Do(ctx, name, context.Cause))
				lk, _ = l.Acquire(ctx, name)
				require.ErrorIs(t, l.Do(ctx, name, context.Cause), lock.ErrHeld)
			})
			require.NoError(t, lk.Release(t.Context()))
		}
		require.NoError(t, l.Wait(t.Context()))
		for _, span := range spans.Ended() {
			id := span.Parent().TraceID()
			got[id] = append(got[id], span.Name())
		}
		require.Equal(t, want, got)
		for _, name := range []string{"lock.wait.duration", "lock.hold.duration"} {
			require.NotEmpty(t, collect()[name].(metricdata.Histogram[float64]).DataPoints[0].Exemplars, name)
		}
	})
}
