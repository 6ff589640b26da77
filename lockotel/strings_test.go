package lockotel_test

import (
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/lock/lock"
	"github.com/lock/lock/lockotel"
)

// A group's series are created by several of its events, each with another string.
func TestAttributesOutliveReusedName(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	tracing := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	telemetry, collect := newTelemetry(t,
		lockotel.WithTracerProvider(tracing), lockotel.WithGroup(func(name string) string { return name }))
	ctx, _ := tracing.Tracer("test").Start(t.Context(), "request")
	for _, kind := range []lock.EventKind{lock.Granted, lock.Released} {
		buffer := []byte("job")
		telemetry.Observe(lock.Event{Kind: kind, Name: unsafe.String(&buffer[0], len(buffer)), Context: ctx})
		clear(buffer)
	}
	require.Len(t, spans.Ended(), 2)
	for _, span := range spans.Ended() {
		require.Contains(t, span.Attributes(), attribute.String("lock.name", "job"))
	}
	for _, name := range []string{"lock.wait.duration", "lock.hold.duration"} {
		points := collect()[name].(metricdata.Histogram[float64]).DataPoints
		require.Len(t, points, 1)
		require.Contains(t, points[0].Attributes.ToSlice(), attribute.String("lock.group", "job"))
	}
}
