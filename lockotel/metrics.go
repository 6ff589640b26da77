package lockotel

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/tracker"
)

const (
	errorKey attribute.Key = "error.type"
	fromKey  attribute.Key = "lock.from"
)

type instruments struct {
	wait, hold, slack                     metric.Float64Histogram
	refusals, losses, cleanups, fallbacks metric.Int64Counter
	renewalFailures, releaseFailures      metric.Int64Counter
	gracePeriodHits, restores, timeouts   metric.Int64Counter
	held, waiting                         metric.Int64UpDownCounter
	oldestHold, oldestWait                metric.Float64ObservableGauge
}

func (t *Telemetry) createInstruments() error {
	var errs []error
	histogram := func(name, unit, help string, bounds []float64) metric.Float64Histogram {
		h, err := t.meter.Float64Histogram(name, metric.WithUnit(unit), metric.WithDescription(help),
			metric.WithExplicitBucketBoundaries(bounds...))
		errs = append(errs, err)
		return h
	}
	counter := func(name, unit, help string) metric.Int64Counter {
		c, err := t.meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(help))
		errs = append(errs, err)
		return c
	}
	gauge := func(name, unit, help string) metric.Int64UpDownCounter {
		c, err := t.meter.Int64UpDownCounter(name, metric.WithUnit(unit), metric.WithDescription(help))
		errs = append(errs, err)
		return c
	}
	age := func(name, help string) metric.Float64ObservableGauge {
		g, err := t.meter.Float64ObservableGauge(name, metric.WithUnit("s"), metric.WithDescription(help))
		errs = append(errs, err)
		return g
	}
	t.instruments = instruments{
		wait: histogram("lock.wait.duration", "s", "Time to acquire a lock.", tracker.DurationBuckets),
		hold: histogram("lock.hold.duration", "s", "Time a lock was held.", tracker.DurationBuckets),
		slack: histogram("lock.renewal.slack", "1",
			"Fraction of the TTL left when a renewal was confirmed.", tracker.SlackBuckets),
		refusals: counter("lock.refusals", "{lock}", "Failed acquisitions."),
		// As lock.timeouts, it would be added to the counter of lockprom in Prometheus.
		timeouts: counter("lock.wait.timeouts", "{caller}",
			"Calls whose wait for a held lock ran out, excluding long-lived locks."),
		losses:   counter("lock.losses", "{lock}", "Locks lost while held."),
		cleanups: counter("lock.cleanups", "{cleanup}", "Background cleanups."),
		fallbacks: counter("lock.fallbacks", "{caller}",
			"Acquisitions that could not use the wait queue or pub/sub."),
		renewalFailures: counter("lock.renewal.failures", "{renewal}", "Failed renewal attempts."),
		releaseFailures: counter("lock.release.failures", "{lock}", "Releases that Redis did not confirm."),
		gracePeriodHits: counter("lock.grace_period.hits", "{caller}",
			"Acquisitions that a grace period delayed or refused."),
		restores: counter("lock.restores", "{lock}", "Keys that Redis lost and a renewal restored."),

		held:       gauge("lock.held", "{lock}", "Locks currently held."),
		waiting:    gauge("lock.waiting", "{caller}", "Callers currently waiting for a lock."),
		oldestHold: age("lock.oldest_hold", "Age of the oldest current hold, excluding long-lived locks."),
		oldestWait: age("lock.oldest_wait", "Age of the oldest current wait, excluding long-lived locks."),
	}
	_, err := t.meter.RegisterCallback(t.observeOldest, t.oldestHold, t.oldestWait)
	return errors.Join(append(errs, err)...)
}

func (t *Telemetry) observeOldest(_ context.Context, o metric.Observer) error {
	for group, oldest := range t.tracker.Oldest() {
		o.ObserveFloat64(t.oldestHold, oldest.Hold.Seconds(), t.attributes(group))
		o.ObserveFloat64(t.oldestWait, oldest.Wait.Seconds(), t.attributes(group))
	}
	return nil
}

func (t *Telemetry) attributes(group string, attrs ...attribute.KeyValue) metric.MeasurementOption {
	if t.tracker.GroupOf != nil {
		attrs = append(attrs, attribute.String("lock.group", group))
	}
	return metric.WithAttributes(attrs...)
}

// initGroup creates a group's counters, because some back ends see no increase
// in a counter that starts at 1. OpenTelemetry has no empty histograms.
func (t *Telemetry) initGroup(group string) {
	ctx, attrs := context.Background(), t.attributes(group)
	for _, reason := range []string{"held", "unknown", "error"} {
		t.refusals.Add(ctx, 0, t.attributes(group, errorKey.String(reason)))
	}
	for _, cause := range []string{"gone", "deadline", "broken"} {
		t.losses.Add(ctx, 0, t.attributes(group, errorKey.String(cause)))
	}
	for _, c := range []metric.Int64Counter{
		t.cleanups, t.fallbacks, t.renewalFailures, t.releaseFailures, t.gracePeriodHits, t.restores, t.timeouts,
	} {
		c.Add(ctx, 0, attrs)
	}
	t.held.Add(ctx, 0, attrs)
	t.waiting.Add(ctx, 0, attrs)
}

func (t *Telemetry) recordMetrics(ctx context.Context, e lock.Event) {
	group, first := t.tracker.Group(e.Name)
	if first {
		t.initGroup(group)
	}
	t.tracker.Track(e, group)
	attrs := t.attributes(group)
	if e.Waited {
		t.waiting.Add(ctx, -1, attrs)
	}
	switch e.Kind {
	case lock.Waiting:
		t.waiting.Add(ctx, 1, attrs)
	case lock.Granted:
		t.wait.Record(ctx, e.Took.Seconds(), t.attributes(group, fromKey.String(string(e.From))))
		t.held.Add(ctx, 1, attrs)
	case lock.Refused:
		t.refusals.Add(ctx, 1, t.attributes(group, errorKey.String(errorType(e.Err))))
		if t.tracker.TimedOut(e) {
			t.timeouts.Add(ctx, 1, attrs)
		}
	case lock.Renewed:
		if slack, ok := t.tracker.Slack(e); ok {
			t.slack.Record(ctx, slack, attrs)
		}
	case lock.NotRenewed:
		t.renewalFailures.Add(ctx, 1, attrs)
	case lock.Released, lock.Lost:
		t.held.Add(ctx, -1, attrs)
		t.hold.Record(ctx, e.Took.Seconds(), attrs)
		if e.Kind == lock.Lost {
			t.losses.Add(ctx, 1, t.attributes(group, errorKey.String(errorType(e.Err))))
		} else if e.Err != nil {
			t.releaseFailures.Add(ctx, 1, attrs)
		}
	case lock.LostAfterRelease:
		t.losses.Add(ctx, 1, t.attributes(group, errorKey.String(errorType(e.Err))))
	case lock.CleanedUp:
		t.cleanups.Add(ctx, 1, attrs)
	case lock.FellBack:
		t.fallbacks.Add(ctx, 1, attrs)
	case lock.GracePeriod:
		t.gracePeriodHits.Add(ctx, 1, attrs)
	case lock.Restored:
		t.restores.Add(ctx, 1, attrs)
	}
}

// errorType returns the value of the error.type attribute.
func errorType(err error) string {
	switch {
	case errors.Is(err, lock.ErrBroken):
		return "broken"
	case errors.Is(err, lock.ErrLost) && errors.Is(err, lock.ErrUnknown):
		return "deadline"
	case errors.Is(err, lock.ErrLost):
		return "gone"
	case errors.Is(err, lock.ErrHeld):
		return "held"
	case errors.Is(err, lock.ErrUnknown):
		return "unknown"
	default:
		return "error"
	}
}
