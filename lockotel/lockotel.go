// Package lockotel exports lock metrics and spans to OpenTelemetry:
//
//	telemetry, err := lockotel.New()
//	locker := lock.New(rdb, lock.WithObserver(telemetry.Observe))
//
// If the caller's context is part of a trace, each acquisition adds two spans
// to that trace: "lock wait" and "lock hold". The hold span links to the wait
// span. [Telemetry.Hook] adds spans for background commands, such as renewals.
// The [monitoring guide] lists the metrics.
//
// [monitoring guide]: https://github.com/lock/lock/blob/main/docs/monitoring.md
package lockotel

import (
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/lock/lock"
)

const scope = "github.com/lock/lock/lockotel"

// Telemetry records the events of one or more Lockers. Create it with [New]. It
// is safe for concurrent use. Use one Telemetry per meter provider: several
// would overwrite each other's lock.oldest_hold and lock.oldest_wait.
type Telemetry struct {
	tracker *tracker
	tracer  trace.Tracer
	meter   metric.Meter
	instruments

	mu     sync.Mutex             // guards traced
	traced map[uint64]holderSpans // held locks, by Event.ID
}

// An Option configures [New].
type Option func(*Telemetry)

// WithGroup derives the "lock.group" attribute of every metric from the
// lock's name. Each group has its own time series, so f should return few
// distinct values; see [WithMaxGroups]. By default the attribute is omitted.
func WithGroup(f func(name string) string) Option {
	return func(t *Telemetry) { t.tracker.groupOf = f }
}

// WithMaxGroups limits the number of groups, 100 by default. The first n keep
// their names, and later ones are reported together as "_overflow". It panics
// if n is not positive.
func WithMaxGroups(n int) Option {
	if n < 1 {
		panic("lockotel: WithMaxGroups needs a positive limit")
	}
	return func(t *Telemetry) { t.tracker.maxGroups = n }
}

// WithLongLived identifies locks that are meant to be held for a long time.
// They do not count towards the age of the oldest hold and wait, so they do not
// look stuck. leader.Run and lockcron.Campaign are excluded automatically.
func WithLongLived(f func(name string) bool) Option {
	return func(t *Telemetry) { t.tracker.longLived = f }
}

// WithTracerProvider replaces the global tracer provider.
func WithTracerProvider(p trace.TracerProvider) Option {
	return func(t *Telemetry) { t.tracer = p.Tracer(scope) }
}

// WithMeterProvider replaces the global meter provider.
func WithMeterProvider(p metric.MeterProvider) Option {
	return func(t *Telemetry) { t.meter = p.Meter(scope) }
}

// New returns a Telemetry with its counters and gauges at zero. It returns an
// error if the meter rejects an instrument.
func New(opts ...Option) (*Telemetry, error) {
	t := &Telemetry{
		tracker: newTracker(),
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
	t.initGroup(t.tracker.defaultGroup())
	return t, nil
}

// Observe records an event. Pass it to [lock.WithObserver]. A Locker has only
// one observer, so to use several, call them all from one function.
func (t *Telemetry) Observe(e lock.Event) {
	t.recordMetrics(e)
	t.recordSpans(e)
}
