package lockprom_test

// This file runs the alerts and the dashboard's queries on a real Prometheus.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockprom"
)

// These are the first and the last series that native_histograms.yml records.
const (
	recordedGrants = "lock_wait_seconds:count_rate5m"
	recordedLast   = "lock_wait_seconds:count_rate2m"
)

// workload describes 400 critical sections with a TTL of 10 s, half of them after a wait.
type workload struct {
	wait, left time.Duration // at most, and at a renewal at least
	failures   int
	timeouts   int
}

// workloads holds one job on the healthy side of every threshold, and one job
// beyond each threshold, which has the name of its alert. The job "overloaded"
// meets the other condition of LockWaitsLong.
var workloads = map[string]workload{
	"healthy":             {wait: 29 * time.Second, left: 4300 * time.Millisecond, failures: 3, timeouts: 1},
	"overloaded":          {wait: time.Second, left: 6 * time.Second, timeouts: 3},
	"LockWaitsLong":       {wait: 33 * time.Second, left: 6 * time.Second},
	"LockRenewalsLate":    {wait: time.Second, left: 2900 * time.Millisecond},
	"LockOutcomesUnknown": {wait: time.Second, left: 6 * time.Second, failures: 5},
}

func (w workload) run(m *lockprom.Metrics) {
	const sections = 400
	m.Observe(lock.Event{Kind: lock.Waiting, ID: 1, At: time.Now().Add(-w.wait)})
	for i := range time.Duration(sections) {
		took := w.wait * (i + 1) / sections
		m.Observe(lock.Event{Kind: lock.Granted, From: []lock.Origin{lock.Free, lock.Passed}[i%2], Took: took})
		m.Observe(lock.Event{Kind: lock.Renewed, TTL: 10 * time.Second, Left: w.left + i*time.Millisecond})
		m.Observe(lock.Event{Kind: lock.Released, Took: took})
	}
	for range w.timeouts {
		m.Observe(lock.Event{Kind: lock.Waiting, ID: 2, At: time.Now()})
		m.Observe(lock.Event{Kind: lock.Refused, ID: 2, Waited: true, Err: lock.ErrHeld})
	}
	for range w.failures {
		m.Observe(lock.Event{Kind: lock.Refused, Err: lock.ErrUnknown})
	}
}

func TestQueriesAgreeOnClassicAndNativeHistograms(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a real server, which -short excludes")
	}
	start := time.Now().Truncate(time.Second)
	const step = 90 * time.Second // so that ranges of two and of five minutes are nearly full
	classic, native := scrapeWorkloads(t, start.Add(-3*step), start.Add(-2*step), start.Add(-step), start)
	scraped := time.Now()
	var now time.Time // of an evaluation of the recording rule
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		seconds := native.query(t, time.Now(), "max(timestamp("+recordedLast+"))")["map[]"]
		now = time.UnixMilli(int64(math.Round(seconds * 1000)))
		require.True(t, now.After(scraped))
	}, time.Minute, 200*time.Millisecond)
	require.Empty(t, classic.query(t, now, "lock_wait_seconds"))
	require.Empty(t, native.query(t, now, "lock_wait_seconds_bucket"))

	for _, rule := range alertRules(t) {
		want := map[string]float64{}
		if _, ok := workloads[rule.Alert]; ok {
			want["map[job:"+rule.Alert+"]"] = 1
		}
		if rule.Alert == "LockWaitsLong" {
			want["map[job:overloaded]"] = 1
		}
		firing := "count by (job) (" + rule.Expr + ")"
		assert.Equal(t, want, classic.query(t, now, firing), "%s, classic", rule.Alert)
		assert.Equal(t, want, native.query(t, now, firing), "%s, native", rule.Alert)
	}

	fill := strings.NewReplacer("$__rate_interval", "5m", "$job", "healthy", "$group", ".*")
	for _, query := range queries(t) {
		want, got := classic.query(t, now, fill.Replace(query)), native.query(t, now, fill.Replace(query))
		assert.NotEmpty(t, want, query)
		assert.Len(t, got, len(want), query)
		tolerance := 1e-9 // rounding
		if strings.Contains(query, "histogram_quantile") {
			tolerance = 0.1 // the width of a native bucket
		}
		for labels, value := range want {
			assert.InDelta(t, value, got[labels], value*tolerance, "%s: %s", query, labels)
		}
	}
}

func TestDashboardHasDataWithScrapeEveryMinute(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a real server, which -short excludes")
	}
	last := time.Now().Truncate(time.Second).Add(-time.Minute)
	server, _ := scrapeWorkloads(t, last.Add(-2*time.Minute), last.Add(-time.Minute), last)
	for _, p := range panels(t) {
		for _, target := range p.Targets {
			window := rateInterval(t, p.Interval, target.Interval).String()
			fill := strings.NewReplacer("$__rate_interval", window, "$job", "healthy", "$group", ".*")
			for _, age := range []time.Duration{time.Second, 30 * time.Second, 59 * time.Second} {
				values := server.query(t, last.Add(age), fill.Replace(target.Expr))
				assert.NotEmpty(t, values, "%s over %s, %v after a scrape", p.Title, window, age)
				for labels, value := range values {
					assert.False(t, math.IsNaN(value), "%s: %s", p.Title, labels)
				}
			}
		}
	}
}

// rateInterval returns the least value that Grafana gives $__rate_interval if its data
// source has the default settings. Only a query's minimum step replaces the scrape
// interval that Grafana assumes, so a minimum interval on the panel is not enough.
func rateInterval(t *testing.T, minInterval, minStep string) time.Duration {
	t.Helper()
	const assumedScrapeInterval = "15s"
	interval, err := time.ParseDuration(cmp.Or(minInterval, assumedScrapeInterval))
	require.NoError(t, err)
	scrapeInterval, err := time.ParseDuration(cmp.Or(minStep, assumedScrapeInterval))
	require.NoError(t, err)
	return max(interval+scrapeInterval, 4*scrapeInterval)
}

// scrapeWorkloads runs the workloads once for each of the times, and has two
// servers store the metrics with that timestamp. So both have the same samples.
func scrapeWorkloads(t *testing.T, times ...time.Time) (classic, native promServer) {
	t.Helper()
	registry, exporters := prometheus.NewRegistry(), map[string]*lockprom.Metrics{}
	for job := range workloads {
		exporters[job] = lockprom.New()
		prometheus.WrapRegistererWith(prometheus.Labels{"job": job}, registry).MustRegister(exporters[job])
	}
	var snapshot atomic.Pointer[[]*dto.MetricFamily]
	snapshot.Store(new([]*dto.MetricFamily))
	gather := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return *snapshot.Load(), nil })
	service := httptest.NewServer(promhttp.HandlerFor(gather, promhttp.HandlerOpts{}))
	t.Cleanup(service.Close)
	classic = startPrometheus(t, service.Listener.Addr(), false)
	native = startPrometheus(t, service.Listener.Addr(), true)

	for _, at := range times {
		for job, w := range workloads {
			w.run(exporters[job])
		}
		families, err := registry.Gather()
		require.NoError(t, err)
		for _, family := range families {
			for _, metric := range family.Metric {
				metric.TimestampMs = new(at.UnixMilli())
			}
		}
		snapshot.Store(&families)
		stored := fmt.Sprintf("timestamp(lock_held) == %d", at.Unix())
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			require.NotEmpty(t, classic.query(t, at, stored))
			require.NotEmpty(t, native.query(t, at, stored))
		}, time.Minute, 200*time.Millisecond)
	}
	return classic, native
}

type promServer struct{ addr string }

// startPrometheus runs a server that scrapes target until the test ends.
func startPrometheus(t *testing.T, target net.Addr, native bool) promServer {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr, dir := listener.Addr().String(), t.TempDir()
	require.NoError(t, listener.Close())
	file := dir + "/prometheus.yml"
	server := exec.Command(redistest.Program(t, "prometheus", "prometheus"), "--config.file="+file,
		"--storage.tsdb.path="+dir+"/data", "--web.listen-address="+addr, "--log.level=error")
	rules, err := filepath.Abs("native_histograms.yml")
	require.NoError(t, err)
	configure := func(setting string) {
		const job = "job_name: service, honor_labels: true, scrape_interval: 1s"
		config := fmt.Appendf(nil, "scrape_configs: [{%s, static_configs: [{targets: [%q]}], %s}]",
			job, target, setting)
		if native {
			config = fmt.Appendf(config, "\nglobal: {evaluation_interval: 1s}\nrule_files: [%q]", rules)
		}
		require.NoError(t, os.WriteFile(file, config, 0o600))
	}
	configure(fmt.Sprint("scrape_native_histograms: ", native))
	if exec.Command(redistest.Program(t, "promtool", "prometheus"), "check", "config", file).Run() != nil {
		configure("") // older versions have a flag instead
		if native {
			server.Args = append(server.Args, "--enable-feature=native-histograms")
		}
	}
	server.Stderr = os.Stderr
	require.NoError(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	return promServer{addr}
}

// query returns the values of an instant query, by their labels.
func (s promServer) query(t require.TestingT, at time.Time, query string) map[string]float64 {
	response, err := http.PostForm("http://"+s.addr+"/api/v1/query",
		url.Values{"query": {query}, "time": {at.Format(time.RFC3339Nano)}})
	require.NoError(t, err)
	defer response.Body.Close()
	var reply struct {
		Error string
		Data  struct {
			Result []struct {
				Metric map[string]string
				Value  [2]json.RawMessage // time and quoted value
			}
		}
	}
	require.NoError(t, json.NewDecoder(response.Body).Decode(&reply))
	require.Empty(t, reply.Error, query)
	values := map[string]float64{}
	for _, sample := range reply.Data.Result {
		values[fmt.Sprint(sample.Metric)], err = strconv.ParseFloat(strings.Trim(string(sample.Value[1]), `"`), 64)
		require.NoError(t, err, query)
	}
	return values
}
