package lockotel_test

// This file tests what an application can put around Telemetry.Observe.

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/lockotel"
	"github.com/lock/lock/locktest"
)

// observeDo passes the events of one Do to observer.
func observeDo(ctx context.Context, t *testing.T, observer func(lock.Event)) {
	l := lock.NewWithStore(locktest.New(t), lock.WithObserver(observer))
	require.NoError(t, l.Do(ctx, "n", context.Cause))
	require.NoError(t, l.Wait(ctx))
}

func TestObserverGetsCallersOwnContext(t *testing.T) {
	ctx, _ := sdktrace.NewTracerProvider().Tracer("test").Start(t.Context(), "request")
	var same []bool
	observeDo(ctx, t, func(e lock.Event) { same = append(same, e.Context == ctx) })
	require.Equal(t, []bool{true, true}, same)
}

type incomparableContext struct {
	context.Context
	_ []int
}

func TestObserverMayChangeEvents(t *testing.T) {
	for _, change := range []string{"other context", "incomparable context", "own event", "only Released"} {
		t.Run(change, func(t *testing.T) {
			spans := tracetest.NewSpanRecorder()
			tracing := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
			telemetry, _ := newTelemetry(t, lockotel.WithTracerProvider(tracing))
			ctx, _ := tracing.Tracer("test").Start(t.Context(), "request")
			wanted, parent := tracing.Tracer("test").Start(t.Context(), "parent")
			count := 2
			switch change {
			case "incomparable context":
				ctx, wanted = incomparableContext{Context: ctx}, incomparableContext{Context: wanted}
			case "only Released":
				ctx, count = wanted, 1
			}
			observeDo(ctx, t, func(e lock.Event) {
				if change == "own event" {
					e = lock.Event{Kind: e.Kind}
				}
				if change != "only Released" || e.Kind == lock.Released {
					e.Context = wanted
					telemetry.Observe(e)
				}
			})
			require.Len(t, spans.Ended(), count)
			for _, span := range spans.Ended() {
				require.Equal(t, parent.SpanContext(), span.Parent())
			}
		})
	}
}

func TestObserverPassesCallersValuesToMeters(t *testing.T) {
	type tenantKey struct{}
	var tenants []any
	telemetry, err := lockotel.New(lockotel.WithMeterProvider(sdkmetric.NewMeterProvider(
		sdkmetric.WithReader(sdkmetric.NewManualReader()),
		sdkmetric.WithExemplarFilter(func(ctx context.Context) bool {
			tenants = append(tenants, ctx.Value(tenantKey{}))
			return false
		}))))
	require.NoError(t, err)
	tenants = nil
	observeDo(context.WithValue(t.Context(), tenantKey{}, "a"), t, telemetry.Observe)
	require.Equal(t, []any{"a", "a", "a", "a"}, tenants)
}

func TestIncomparableContextIsNotReadLate(t *testing.T) {
	telemetry, _ := newTelemetry(t)
	returned := make(chan struct{})
	l := lock.NewWithStore(locktest.New(t), lock.WithObserver(func(e lock.Event) {
		<-returned
		telemetry.Observe(e)
	}))
	contexttest.Call(t.Context(), t, func(ctx context.Context) {
		require.NoError(t, l.Do(incomparableContext{Context: ctx}, "n", context.Cause))
	})
	close(returned)
	require.NoError(t, l.Wait(t.Context()))
}
