// Package lockprom exports lock metrics to Prometheus:
//
//	metrics := lockprom.New()
//	prometheus.MustRegister(metrics)
//	locker := lock.New(rdb, lock.WithObserver(metrics.Observe))
//
// The module includes a Grafana dashboard, dashboard.json, and alerting rules,
// alerts.yml. The [monitoring guide] describes both. The [glossary] defines the
// terms that the metrics use.
//
// # Metrics
//
//   - lock_wait_seconds is how long a successful acquire took. Its label "from" is a [lock.Origin].
//   - lock_hold_seconds is how long a lock was held. A claim counts as zero, because the process does not track it.
//   - lock_held counts the locks that are held now, other than claims, and lock_waiting the callers that wait.
//   - lock_oldest_hold_seconds and lock_oldest_wait_seconds are how long the oldest current hold and wait have lasted.
//   - lock_renewal_slack_ratio is the fraction of the TTL that was left when Redis confirmed a renewal. It is normally
//     two thirds.
//   - lock_refusals_total counts failed acquires. Its label "reason" is "held" for [lock.ErrHeld], "unknown" for
//     [lock.ErrUnknown], and "error" for anything else, including a grace period or too few replicas.
//   - lock_timeouts_total counts calls whose wait for a held lock ran out, as described below.
//   - lock_losses_total counts lost locks, including losses found while a lease lingered. Its label "cause" is "broken"
//     after Break, and "deadline" if no renewal was confirmed in time, which includes having too few replicas. It is
//     "gone" if the key was deleted or replaced, or WithMaxHold ended the lock.
//   - lock_renewal_failures_total and lock_release_failures_total count the renewals and releases that Redis did not
//     confirm.
//   - lock_cleanups_total counts [lock.CleanedUp] events. Its label "result" is "deleted" or "expired".
//   - lock_fallbacks_total, lock_grace_period_hits_total and lock_restores_total count the events [lock.FellBack],
//     [lock.GracePeriod] and [lock.Restored].
//
// # Timeouts
//
// A timeout is a call that waits for a held lock until its deadline or [lock.WithMaxWait], and then fails with ErrHeld
// but not ErrDone. A cancelled call, as in a shutdown, counts only in these cases:
//
//   - Its context belongs to a net/http request and is cancelled without a cause, as when the client disconnects.
//   - It is cancelled just before its deadline, as when a gRPC client times out.
//   - The cause is context.DeadlineExceeded, even if another member of an errgroup returned that error.
//
// # Limits
//
// If the observer falls 10,000 events behind, the library drops events and logs a
// warning. lock_held and lock_waiting can then be wrong until the process restarts.
//
// The metrics do not distinguish the readers of a read-write lock from its
// writers. One call of DoAll or AcquireAll can add several grants and refusals
// for a name, but only one timeout. The oldest hold counts from a lock's last
// Resume, and omits a lock that only [lock.Lock.Extend] keeps.
//
// If some of the jobs that you select in the dashboard have classic histograms and
// others have only native ones, its percentiles cover the classic ones. Select the
// other jobs separately.
//
// [monitoring guide]: https://github.com/lock/lock/blob/main/docs/monitoring.md
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package lockprom

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/tracker"
)

// Metrics is a [prometheus.Collector] for the events of one or more Lockers.
// Create it with [New]. It is safe for concurrent use.
type Metrics struct {
	tracker *tracker.Tracker

	waits, holds, slack                   *prometheus.HistogramVec
	refusals, losses, cleanups, fallbacks *prometheus.CounterVec
	renewalFailures, releaseFailures      *prometheus.CounterVec
	gracePeriodHits, restores, timeouts   *prometheus.CounterVec
	held, waiting                         *prometheus.GaugeVec
	oldestHold, oldestWait                *prometheus.Desc
}

// An Option configures [New].
type Option func(*Metrics)

// WithGroup sets a function that maps a lock's name to the "group" label of
// every metric. For example, f might map "account:42" to "account". Each group
// has up to 116 time series, so f should return few distinct values: see
// [WithMaxGroups]. By default the label is empty.
func WithGroup(f func(name string) string) Option {
	return func(m *Metrics) { m.tracker.GroupOf = f }
}

// WithMaxGroups limits the number of groups that [WithGroup] can create. The
// first n groups that occur keep their names, and all later groups are reported
// together as "_overflow". The default is 100. WithMaxGroups panics if n is not
// positive.
func WithMaxGroups(n int) Option {
	if n < 1 {
		panic("lockprom: WithMaxGroups needs a positive limit")
	}
	return func(m *Metrics) { m.tracker.MaxGroups = n }
}

// WithLongLived sets a function that reports whether the named lock is meant to
// be held for a long time. The metrics lock_oldest_hold_seconds,
// lock_oldest_wait_seconds and lock_timeouts_total ignore such locks, so that an
// alert does not report them as stuck or overloaded. The locks of leader.Run and
// lockcron.Campaign always count as long-lived.
func WithLongLived(f func(name string) bool) Option {
	return func(m *Metrics) { m.tracker.LongLived = f }
}

// New returns a Metrics in which every metric is zero. Register the result with
// Prometheus, and pass its Observe method to [lock.WithObserver].
func New(opts ...Option) *Metrics {
	histogram := func(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: name, Help: help, Buckets: buckets,
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100,
		}, append(labels, "group"))
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, append(labels, "group"))
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"group"})
	}
	m := &Metrics{
		tracker: tracker.New(),
		waits: histogram("lock_wait_seconds",
			"Time to acquire a lock, by origin: free, passed (Redis queue) or handoff (same process).",
			tracker.DurationBuckets, "from"),
		holds: histogram("lock_hold_seconds", "Time a lock was held.", tracker.DurationBuckets),
		slack: histogram("lock_renewal_slack_ratio",
			"Fraction of the TTL left when a renewal was confirmed, normally two thirds.", tracker.SlackBuckets),
		refusals: counter("lock_refusals_total",
			"Failed acquisitions, by reason: held, unknown (no reply) or error.", "reason"),
		timeouts: counter("lock_timeouts_total",
			"Calls whose wait for a held lock ran out, excluding long-lived locks."),
		losses: counter("lock_losses_total",
			"Locks lost while held, by cause: gone (key deleted or replaced, or WithMaxHold reached), "+
				"deadline (no renewal confirmed in time) or broken.", "cause"),
		renewalFailures: counter("lock_renewal_failures_total", "Failed renewal attempts."),
		releaseFailures: counter("lock_release_failures_total", "Releases that Redis did not confirm."),
		cleanups: counter("lock_cleanups_total",
			"Background cleanups, by result: deleted, or expired (delete not confirmed).", "result"),
		fallbacks: counter("lock_fallbacks_total",
			"Acquisitions that could not use the wait queue or pub/sub."),
		gracePeriodHits: counter("lock_grace_period_hits_total",
			"Acquisitions that a grace period delayed or refused."),
		restores: counter("lock_restores_total", "Keys that Redis lost and a renewal restored."),
		held:     gauge("lock_held", "Locks currently held."),
		waiting:  gauge("lock_waiting", "Callers currently waiting for a lock."),
		oldestHold: prometheus.NewDesc("lock_oldest_hold_seconds",
			"Age of the oldest current hold, excluding long-lived locks.", []string{"group"}, nil),
		oldestWait: prometheus.NewDesc("lock_oldest_wait_seconds",
			"Age of the oldest current wait, excluding long-lived locks.", []string{"group"}, nil),
	}
	for _, opt := range opts {
		opt(m)
	}
	group := m.tracker.DefaultGroup()
	m.initGroup(group)
	// Histograms have many series, so other groups create theirs on first use.
	for _, from := range []lock.Origin{lock.Free, lock.Passed, lock.Handoff} {
		m.waits.WithLabelValues(string(from), group)
	}
	m.holds.WithLabelValues(group)
	m.slack.WithLabelValues(group)
	return m
}

// initGroup creates a group's counters and gauges, because Prometheus sees no
// increase in a counter that starts at 1.
func (m *Metrics) initGroup(group string) {
	for _, c := range []string{"gone", "deadline", "broken"} {
		m.losses.WithLabelValues(c, group)
	}
	for _, r := range []string{"held", "unknown", "error"} {
		m.refusals.WithLabelValues(r, group)
	}
	for _, r := range []string{"deleted", "expired"} {
		m.cleanups.WithLabelValues(r, group)
	}
	for _, c := range []*prometheus.CounterVec{
		m.renewalFailures, m.releaseFailures, m.fallbacks, m.gracePeriodHits, m.restores, m.timeouts,
	} {
		c.WithLabelValues(group)
	}
	m.held.WithLabelValues(group)
	m.waiting.WithLabelValues(group)
}

// Observe records an event. Pass this method to [lock.WithObserver]. A Locker
// has only one observer, so if you need several, pass a function that calls
// each of them.
func (m *Metrics) Observe(e lock.Event) {
	group, first := m.tracker.Group(e.Name)
	if first {
		m.initGroup(group)
	}
	m.tracker.Track(e, group)
	if e.Waited {
		m.waiting.WithLabelValues(group).Dec()
	}
	switch e.Kind {
	case lock.Waiting:
		m.waiting.WithLabelValues(group).Inc()
	case lock.Granted:
		m.waits.WithLabelValues(string(e.From), group).Observe(e.Took.Seconds())
		m.held.WithLabelValues(group).Inc()
	case lock.Refused:
		m.refusals.WithLabelValues(reason(e.Err), group).Inc()
		if m.tracker.TimedOut(e) {
			m.timeouts.WithLabelValues(group).Inc()
		}
	case lock.Renewed:
		if slack, ok := m.tracker.Slack(e); ok {
			m.slack.WithLabelValues(group).Observe(slack)
		}
	case lock.NotRenewed:
		m.renewalFailures.WithLabelValues(group).Inc()
	case lock.Released, lock.Lost:
		m.held.WithLabelValues(group).Dec()
		m.holds.WithLabelValues(group).Observe(e.Took.Seconds())
		if e.Kind == lock.Lost {
			m.losses.WithLabelValues(cause(e.Err), group).Inc()
		} else if e.Err != nil {
			m.releaseFailures.WithLabelValues(group).Inc()
		}
	case lock.LostAfterRelease:
		m.losses.WithLabelValues(cause(e.Err), group).Inc()
	case lock.CleanedUp:
		result := "deleted"
		if e.Err != nil {
			result = "expired"
		}
		m.cleanups.WithLabelValues(result, group).Inc()
	case lock.FellBack:
		m.fallbacks.WithLabelValues(group).Inc()
	case lock.GracePeriod:
		m.gracePeriodHits.WithLabelValues(group).Inc()
	case lock.Restored:
		m.restores.WithLabelValues(group).Inc()
	}
}

func reason(err error) string {
	switch {
	case errors.Is(err, lock.ErrHeld):
		return "held"
	case errors.Is(err, lock.ErrUnknown):
		return "unknown"
	default:
		return "error"
	}
}

func cause(err error) string {
	switch {
	case errors.Is(err, lock.ErrBroken):
		return "broken"
	case errors.Is(err, lock.ErrUnknown):
		return "deadline"
	default:
		return "gone"
	}
}

func (m *Metrics) all() []prometheus.Collector {
	return []prometheus.Collector{
		m.waits, m.holds, m.slack, m.refusals, m.losses, m.renewalFailures, m.releaseFailures,
		m.cleanups, m.fallbacks, m.gracePeriodHits, m.restores, m.timeouts, m.held, m.waiting,
	}
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, c := range m.all() {
		c.Describe(ch)
	}
	ch <- m.oldestHold
	ch <- m.oldestWait
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	for _, c := range m.all() {
		c.Collect(ch)
	}
	for group, oldest := range m.tracker.Oldest() {
		ch <- prometheus.MustNewConstMetric(m.oldestHold, prometheus.GaugeValue, oldest.Hold.Seconds(), group)
		ch <- prometheus.MustNewConstMetric(m.oldestWait, prometheus.GaugeValue, oldest.Wait.Seconds(), group)
	}
}
