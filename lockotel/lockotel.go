// Package lockotel exports lock metrics and spans to OpenTelemetry:
//
//	telemetry, err := lockotel.New()
//	locker := lock.New(rdb, lock.WithObserver(telemetry.Observe))
//
// If the caller's context is part of a trace, each acquisition adds a span
// called "lock wait" to that trace. If the acquisition succeeds, a "lock hold"
// span follows when the lock is released or lost, with a link to the wait span.
// A span is recorded when it ends. [Telemetry.Hook] adds spans for background
// commands, such as renewals.
//
// # Metrics
//
// The metrics have the same meanings and limits as those of [lockprom], and the
// [glossary] defines the terms that they use. Their names are:
//
//	histograms       lock.wait.duration, lock.hold.duration, lock.renewal.slack
//	current values   lock.held, lock.waiting, lock.oldest_hold, lock.oldest_wait
//	counters         lock.refusals, lock.wait.timeouts, lock.losses, lock.renewal.failures,
//	                 lock.release.failures, lock.cleanups, lock.fallbacks, lock.grace_period.hits,
//	                 lock.restores
//
// The label "from" of lockprom is the attribute "lock.from" here, and both "reason"
// and "cause" are "error.type". The label "result" has no counterpart.
//
// [lockprom]: https://pkg.go.dev/github.com/lock/lock/lockprom
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package lockotel

import (
	"cmp"
	"context"
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/tracker"
)

const scope = "github.com/lock/lock/lockotel"

// Telemetry records the events of one or more Lockers. Create it with [New]. It
// is safe for concurrent use. Use one Telemetry per meter provider, because
// several would overwrite each other's values of the metrics lock.oldest_hold
// and lock.oldest_wait.
type Telemetry struct {
	tracker *tracker.Tracker
	tracer  trace.Tracer
	meter   metric.Meter
	instruments

	mu     sync.Mutex             // guards traced
	traced map[uint64]holderSpans // held locks, by Event.ID
}

// An Option configures [New].
type Option func(*Telemetry)

// WithGroup sets a function that maps a lock's name to the "lock.group"
// attribute of every metric. For example, f might map "account:42" to
// "account". Each group has its own time series, so f should return few
// distinct values: see [WithMaxGroups]. By default the attribute is omitted.
func WithGroup(f func(name string) string) Option {
	return func(t *Telemetry) { t.tracker.GroupOf = f }
}

// WithMaxGroups limits the number of groups that [WithGroup] can create. The
// first n groups that occur keep their names, and all later groups are reported
// together as "_overflow". The default is 100. WithMaxGroups panics if n is not
// positive.
func WithMaxGroups(n int) Option {
	if n < 1 {
		panic("lockotel: WithMaxGroups needs a positive limit")
	}
	return func(t *Telemetry) { t.tracker.MaxGroups = n }
}

// WithLongLived sets a function that reports whether the named lock is meant to
// be held for a long time. The metrics lock.oldest_hold, lock.oldest_wait and
// lock.wait.timeouts ignore such locks, so that an alert does not report them as
// stuck or overloaded. The locks of leader.Run and lockcron.Campaign always count
// as long-lived.
func WithLongLived(f func(name string) bool) Option {
	return func(t *Telemetry) { t.tracker.LongLived = f }
}

// WithTracerProvider makes the Telemetry use p instead of the global tracer
// provider.
func WithTracerProvider(p trace.TracerProvider) Option {
	return func(t *Telemetry) { t.tracer = p.Tracer(scope) }
}

// WithMeterProvider makes the Telemetry use p instead of the global meter
// provider.
func WithMeterProvider(p metric.MeterProvider) Option {
	return func(t *Telemetry) { t.meter = p.Meter(scope) }
}

// New returns a Telemetry with its counters and gauges at zero. It returns an
// error if the meter rejects an instrument. Two of them on one meter provider
// overwrite each other's oldest hold and wait, so create only one.
func New(opts ...Option) (*Telemetry, error) {
	t := &Telemetry{
		tracker: tracker.New(),
		tracer:  otel.Tracer(scope),
		meter:   otel.Meter(scope),
		traced:  map[uint64]holderSpans{},
	}
	for _, opt := range opts {
		opt(t)
	}
	if err := t.createInstruments(); err != nil {
		return t, err
	}
	t.initGroup(t.tracker.DefaultGroup())
	return t, nil
}

// Observe records an event. Pass this method to [lock.WithObserver]. A Locker
// has only one observer, so if you need several, pass a function that calls
// each of them.
//
// Meters receive the event's context. The SDK reads only its span, which is a
// copy. If your own meter or exemplar filter reads other values, see [lock.Event].
func (t *Telemetry) Observe(e lock.Event) {
	parent := parentOf(e)
	t.recordMetrics(trace.ContextWithSpanContext(cmp.Or(e.Context, context.Background()), parent), e)
	t.recordSpans(e, parent)
}
