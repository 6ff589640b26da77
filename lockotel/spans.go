package lockotel

import (
	"context"
	"errors"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/capture"
	"github.com/lock/lock/internal/tracker"
)

func init() {
	capture.ReadSpan = func(ctx context.Context) any {
		if span := trace.SpanContextFromContext(ctx); span.IsValid() {
			return new(span) // a pointer keeps capture.Caller comparable
		}
		return nil
	}
}

// parentOf returns the span of the event's caller, if it has one.
func parentOf(e lock.Event) trace.SpanContext {
	if span, ok := tracker.CallerOf(e).Span.(*trace.SpanContext); ok {
		return *span
	}
	return trace.SpanContext{}
}

// holderSpans are saved at the grant, because a Lost event does not carry the
// caller's context.
type holderSpans struct{ parent, wait trace.SpanContext }

func (t *Telemetry) recordSpans(e lock.Event, parent trace.SpanContext) {
	switch e.Kind {
	case lock.Refused:
		t.span(e, "lock wait", parent)
	case lock.Granted:
		wait := t.span(e, "lock wait", parent, trace.WithAttributes(
			fromKey.String(string(e.From)), attribute.Int64("lock.fence", int64(e.Fence))))
		if wait.IsValid() {
			t.mu.Lock()
			t.traced[e.ID] = holderSpans{parent, wait}
			t.mu.Unlock()
		}
	case lock.Released, lock.Lost:
		t.mu.Lock()
		holder, ok := t.traced[e.ID]
		delete(t.traced, e.ID)
		t.mu.Unlock()
		if ok {
			t.span(e, "lock hold", holder.parent, trace.WithLinks(trace.Link{SpanContext: holder.wait}))
		} else {
			t.span(e, "lock hold", parent)
		}
	}
}

// span records a span that ends at the event, if parent is part of a trace.
func (t *Telemetry) span(
	e lock.Event, name string, parent trace.SpanContext, opts ...trace.SpanStartOption,
) trace.SpanContext {
	if !parent.IsValid() {
		return trace.SpanContext{}
	}
	opts = append(opts, trace.WithTimestamp(e.At.Add(-e.Took)),
		trace.WithAttributes(attribute.String("lock.name", strings.Clone(e.Name))))
	_, span := t.tracer.Start(trace.ContextWithSpanContext(context.Background(), parent), name, opts...)
	if e.Err != nil && !errors.Is(e.Err, lock.ErrHeld) { // contention is not a failure
		span.SetStatus(codes.Error, e.Err.Error())
		span.SetAttributes(errorKey.String(errorType(e.Err)))
	}
	span.End(trace.WithTimestamp(e.At))
	return span.SpanContext()
}
