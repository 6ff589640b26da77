package lockprom_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/VictoriaMetrics/metricsql"
	"github.com/alicebob/miniredis/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockprom"
	"github.com/lock/lock/locktest"
)

// observed runs some critical sections, and returns a registry with their
// metrics.
func observed(t *testing.T) *prometheus.Registry {
	t.Helper()
	metrics := lockprom.New(lockprom.WithGroup(func(name string) string { return strings.Split(name, ":")[0] }))
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(metrics)
	rdb := redis.NewClient(&redis.Options{Addr: miniredis.RunT(t).Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	l := lock.New(rdb, lock.WithObserver(metrics.Observe), lock.WithTTL(2*time.Second))
	other := lock.New(rdb)

	ctx := t.Context()
	require.NoError(t, l.Do(ctx, "job:1", func(ctx context.Context) error {
		require.ErrorIs(t, other.TryDo(context.Background(), "job:1", noop), lock.ErrHeld)
		require.ErrorIs(t, l.TryDo(context.Background(), "job:1", noop), lock.ErrHeld)
		require.Eventually(t, func() bool {
			return value(t, registry, "lock_renewal_slack_ratio") > 0
		}, 10*time.Second, 10*time.Millisecond)
		return nil
	}))
	require.ErrorIs(t, l.Do(ctx, "job:2", func(ctx context.Context) error {
		require.NoError(t, other.Break(ctx, "job:2", ""))
		<-ctx.Done()
		return nil
	}), lock.ErrBroken)
	lk, err := other.Acquire(ctx, "tenant:1")
	require.NoError(t, err)
	waiting := make(chan error)
	go func() { waiting <- l.Do(ctx, "tenant:1", noop) }()
	require.Eventually(t, func() bool {
		return value(t, registry, "lock_waiting") == 1
	}, 10*time.Second, time.Millisecond)
	require.NoError(t, lk.Release(ctx))
	require.NoError(t, <-waiting)
	require.NoError(t, l.Wait(ctx))
	return registry
}

func noop(context.Context) error { return nil }

// value returns the sum of a gauge or counter over its labels.
func value(t *testing.T, g prometheus.Gatherer, name string) (sum float64) {
	t.Helper()
	families, err := g.Gather()
	require.NoError(t, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				sum += m.GetGauge().GetValue() + m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

func TestObserveRecordsMetrics(t *testing.T) {
	registry := observed(t)
	problems, err := testutil.GatherAndLint(registry)
	require.NoError(t, err)
	require.Empty(t, problems)
	for name, want := range map[string]float64{
		"lock_wait_seconds": 3, "lock_hold_seconds": 3, "lock_refusals_total": 1, "lock_losses_total": 1,
		"lock_held": 0, "lock_waiting": 0,
	} {
		require.Equal(t, want, value(t, registry, name), name)
	}
	require.Positive(t, value(t, registry, "lock_renewal_slack_ratio"))
	series := scrape(t, registry)
	require.Equal(t, 1.0, series["lock_losses_total/broken/job"])
	require.Contains(t, series, "lock_losses_total/broken/tenant")
}

func TestObserveDataLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, store := lockprom.New(), locktest.New(t)
		l := lock.NewWithStore(store, lock.WithObserver(m.Observe))
		store.Fail(5, &lock.GracePeriodError{Remaining: time.Second})
		require.ErrorIs(t, l.TryDo(t.Context(), "n", noop), lock.ErrGracePeriod)
		require.ErrorIs(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
			store.Fail(1000, lock.ErrNotReplicated)
			return hang(ctx)
		}), lock.ErrLost)
		require.ErrorIs(t, l.TryDo(t.Context(), "other", noop), lock.ErrNotReplicated)
		store.Heal()
		require.NoError(t, l.Wait(t.Context()))
		m.Observe(lock.Event{Kind: lock.Restored})
		require.Subset(t, scrape(t, m), map[string]float64{
			"lock_grace_period_hits_total/": 2, "lock_restores_total/": 1,
			"lock_refusals_total//error": 2, "lock_refusals_total//held": 0,
			"lock_losses_total/deadline/": 1, "lock_held/": 0, "lock_waiting/": 0,
		})
	})
}

func TestObserveLossAfterRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, store := lockprom.New(), locktest.New(t)
		l := lock.NewWithStore(store, lock.WithObserver(m.Observe), lock.WithLinger(time.Second))
		require.NoError(t, l.Do(t.Context(), "n", noop))
		store.Lose("n")
		require.NoError(t, l.Wait(t.Context()))
		require.Subset(t, scrape(t, m), map[string]float64{"lock_losses_total/gone/": 1, "lock_held/": 0})
	})
}

// seriesNames returns the names of all time series.
func seriesNames(t *testing.T) map[string]bool {
	ch := make(chan *prometheus.Desc, 100)
	lockprom.New().Describe(ch)
	close(ch)
	names := map[string]bool{recordedGrants: true, recordedLast: true}
	for d := range ch {
		name := regexp.MustCompile(`fqName: "([^"]*)"`).FindStringSubmatch(d.String())[1]
		names[name], names[name+"_bucket"], names[name+"_count"], names[name+"_sum"] = true, true, true, true
	}
	require.Greater(t, len(names), 10)
	return names
}

// requireQuery checks that a query parses and uses only exported metrics.
func requireQuery(t *testing.T, names map[string]bool, query string) {
	t.Helper()
	query = strings.NewReplacer("$__rate_interval", "5m").Replace(query)
	e, err := metricsql.Parse(query)
	require.NoError(t, err, query)
	found := 0
	metricsql.VisitAll(e, func(e metricsql.Expr) {
		if m, ok := e.(*metricsql.MetricExpr); ok {
			found++
			require.True(t, names[m.LabelFilterss[0][0].Value], "no metric: %s", m.LabelFilterss[0][0].Value)
		}
	})
	require.Positive(t, found, query)
}

// panel is a panel of the dashboard. Grafana calls its Interval "Min interval", and that of a target "Min step".
type panel struct {
	Title, Interval string
	Targets         []struct{ Expr, Interval string }
}

func panels(t *testing.T) []panel {
	t.Helper()
	text, err := os.ReadFile("dashboard.json")
	require.NoError(t, err)
	var dashboard struct{ Panels []panel }
	require.NoError(t, json.Unmarshal(text, &dashboard))
	require.Len(t, dashboard.Panels, 10)
	return dashboard.Panels
}

// queries returns the dashboard's queries.
func queries(t *testing.T) (all []string) {
	t.Helper()
	for _, p := range panels(t) {
		for _, target := range p.Targets {
			all = append(all, target.Expr)
		}
	}
	return all
}

func TestDashboardQueriesKnownMetrics(t *testing.T) {
	for _, query := range queries(t) {
		requireQuery(t, seriesNames(t), query)
	}
}

type alertRule struct {
	Alert, Expr string
	Annotations map[string]string
}

func alertRules(t *testing.T) []alertRule {
	t.Helper()
	text, err := os.ReadFile("alerts.yml")
	require.NoError(t, err)
	var file struct{ Groups []struct{ Rules []alertRule } }
	require.NoError(t, yaml.Unmarshal(text, &file))
	require.Len(t, file.Groups[0].Rules, 7)
	return file.Groups[0].Rules
}

func TestAlertsHaveMetricAndRunbook(t *testing.T) {
	guide, err := os.ReadFile("../docs/operations.md")
	require.NoError(t, err)
	for _, r := range alertRules(t) {
		requireQuery(t, seriesNames(t), r.Expr)
		require.Equal(t, "docs/operations.md#"+strings.ToLower(r.Alert), r.Annotations["runbook"])
		require.Contains(t, string(guide), "\n### "+r.Alert+"\n")
	}
}

func TestAlertsPassRuleTests(t *testing.T) {
	promtool := redistest.Program(t, "promtool", "prometheus")
	out, err := exec.Command(promtool, "test", "rules", "alerts_test.yml").CombinedOutput()
	require.NoError(t, err, "%s", out)
}
