package lockprom_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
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
	"github.com/prometheus/client_golang/prometheus/promhttp"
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
	names := map[string]bool{}
	for d := range ch {
		name := regexp.MustCompile(`fqName: "([^"]*)"`).FindStringSubmatch(d.String())[1]
		names[name], names[name+"_bucket"], names[name+"_count"] = true, true, true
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

// queries returns the dashboard's queries.
func queries(t *testing.T) (all []string) {
	t.Helper()
	text, err := os.ReadFile("dashboard.json")
	require.NoError(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	require.NoError(t, json.Unmarshal(text, &dashboard))
	require.Len(t, dashboard.Panels, 9)
	for _, p := range dashboard.Panels {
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

func TestAlertsHaveMetricAndRunbook(t *testing.T) {
	text, err := os.ReadFile("alerts.yml")
	require.NoError(t, err)
	guide, err := os.ReadFile("../docs/operations.md")
	require.NoError(t, err)
	var rules struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	require.NoError(t, yaml.Unmarshal(text, &rules))
	require.Len(t, rules.Groups[0].Rules, 6)
	for _, r := range rules.Groups[0].Rules {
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

// A real Prometheus scrapes a service, and must have data for every query of
// the dashboard.
func TestDashboardHasDataOnPrometheus(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a real server, which -short excludes")
	}
	program := redistest.Program(t, "prometheus", "prometheus")
	service := httptest.NewServer(promhttp.HandlerFor(observed(t), promhttp.HandlerOpts{}))
	defer service.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr := listener.Addr().String()
	require.NoError(t, listener.Close())
	dir := t.TempDir()
	config := fmt.Sprintf(
		"scrape_configs: [{job_name: service, scrape_interval: 200ms, static_configs: [{targets: [%q]}]}]",
		service.Listener.Addr())
	require.NoError(t, os.WriteFile(dir+"/prometheus.yml", []byte(config), 0o600))
	server := exec.Command(program, "--config.file="+dir+"/prometheus.yml",
		"--storage.tsdb.path="+dir+"/data", "--web.listen-address="+addr, "--log.level=error")
	server.Stderr = os.Stderr
	require.NoError(t, server.Start())
	defer func() {
		_ = server.Process.Signal(os.Interrupt)
		_ = server.Wait()
	}()

	fill := strings.NewReplacer("$__rate_interval", "1m", "$job", ".*", "$group", ".*")
	for _, query := range queries(t) {
		require.Eventually(t, func() bool {
			response, err := http.Get("http://" + addr + "/api/v1/query?query=" + url.QueryEscape(fill.Replace(query)))
			if err != nil {
				return false
			}
			defer response.Body.Close()
			var reply struct{ Data struct{ Result []any } }
			return json.NewDecoder(response.Body).Decode(&reply) == nil && len(reply.Data.Result) > 0
		}, 30*time.Second, 100*time.Millisecond, query)
	}
}
