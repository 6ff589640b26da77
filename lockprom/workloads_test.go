package lockprom_test

// This file runs services in virtual time, and evaluates the alerts on their metrics.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/lockprom"
	"github.com/lock/lock/locktest"
)

const (
	serviceTime    = 16 * time.Minute
	scrapeInterval = 30 * time.Second
)

// A service has three instances, each with a Locker and an exporter.
type service struct {
	ctx       context.Context // ends after serviceTime
	store     *locktest.Memory
	lockers   [3]*lock.Locker
	exporters [3]*lockprom.Metrics
	calls     sync.WaitGroup
	timedOut  atomic.Int64 // as seen by the callers
}

// every starts a call at random intervals with the given mean, in each instance in turn.
func (s *service) every(mean time.Duration, call waitingCall) {
	s.everyUntil(serviceTime, mean, call)
}

func (s *service) everyUntil(end, mean time.Duration, call waitingCall) {
	random, start := rand.New(rand.NewPCG(1, uint64(mean))), time.Now()
	s.calls.Go(func() {
		for i := 0; time.Since(start) < end; i++ {
			s.calls.Go(func() { _ = call(s.ctx, s.lockers[i%len(s.lockers)]) })
			time.Sleep(mean/2 + time.Duration(random.Int64N(int64(mean))))
		}
	})
}

// counted records the timeouts of a call.
func (s *service) counted(call waitingCall) waitingCall {
	return func(ctx context.Context, l *lock.Locker) error {
		err := call(ctx, l)
		if errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrDone) && !errors.Is(err, context.Canceled) {
			s.timedOut.Add(1)
		}
		return err
	}
}

// do returns a call that holds the name for the time of its work. A maxWait of 0 is no limit.
func (s *service) do(name string, maxWait, d time.Duration) waitingCall {
	return s.counted(func(ctx context.Context, l *lock.Locker) error {
		return l.With(lock.WithMaxWait(maxWait)).Do(ctx, name, work(d))
	})
}

// once is like do, for Once.
func (s *service) once(name string, maxWait, d, keep time.Duration) waitingCall {
	return s.counted(func(ctx context.Context, l *lock.Locker) error {
		return l.With(lock.WithMaxWait(maxWait)).Once(ctx, name, keep, work(d))
	})
}

// elect makes one instance the leader, and the others its standbys.
func (s *service) elect() {
	for _, l := range s.lockers {
		s.calls.Go(func() { _ = leader.Run(s.ctx, l, "leader", hang) })
	}
}

// freeLocks acquires a new name, 250 times a second, or 50 times under -short.
func (s *service) freeLocks() {
	var names atomic.Int64
	s.every(testenv.Scale(4*time.Millisecond, 20*time.Millisecond), func(ctx context.Context, l *lock.Locker) error {
		return l.Do(ctx, fmt.Sprint("free:", names.Add(1)), noop)
	})
}

// bursts starts n calls together, once in each interval.
func (s *service) bursts(interval time.Duration, n int, call waitingCall) {
	s.calls.Go(func() {
		for ; s.ctx.Err() == nil; time.Sleep(interval) {
			for i := range n {
				s.calls.Go(func() { _ = call(s.ctx, s.lockers[i%len(s.lockers)]) })
			}
		}
	})
}

func work(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

func TestLockWaitsLongOnRealLockers(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		start           func(*service)
		timesOut, fires bool
	}{
		"a Once job of 45 s in every instance, each minute": {start: func(s *service) {
			s.bursts(time.Minute, 3, s.once("job", 0, 45*time.Second, 10*time.Second))
		}},
		"a cache that takes 1.5 s to rebuild": {start: func(s *service) {
			s.every(time.Second/6, s.once("rebuild", 5*time.Second, 1500*ms, time.Second))
		}},
		"DoAll with long waits, and standbys": {start: func(s *service) {
			s.elect()
			s.bursts(10*time.Second, 6, s.counted(func(ctx context.Context, l *lock.Locker) error {
				return l.DoAll(ctx, []string{"a", "b"}, work(1500*ms))
			}))
		}},
		"TryDo, long waits and standbys": {start: func(s *service) {
			s.elect()
			s.bursts(10*time.Second, 6, s.do("n", 0, 1500*ms))
			s.every(100*ms, func(ctx context.Context, l *lock.Locker) error { return l.TryDo(ctx, "n", noop) })
		}},
		"an outage of a minute": {timesOut: true, start: func(s *service) {
			s.every(200*ms, s.do("n", time.Second, 50*ms))
			time.AfterFunc(time.Minute, func() { s.store.Take("n", time.Minute) })
		}},
		"an overload of seven minutes": {timesOut: true, start: func(s *service) {
			s.everyUntil(7*time.Minute, 250*ms, s.do("n", time.Second, 500*ms))
		}},
		"a timeout in 30 s among many waits": {timesOut: true, start: func(s *service) {
			s.bursts(time.Second, 12, s.do("n", 0, 80*ms))
			s.every(30*time.Second, s.do("n", ms, 0))
		}},
		"a timeout in 15 s among many calls of Once": {timesOut: true, start: func(s *service) {
			s.bursts(time.Second, 120, s.once("rebuild", 0, 800*ms, 100*ms))
			s.every(15*time.Second, s.once("rebuild", ms, 800*ms, 100*ms))
		}},

		"half of a name's calls, beside many free locks": {timesOut: true, fires: true, start: func(s *service) {
			s.every(250*ms, s.do("n", 2*time.Second, 500*ms))
			s.freeLocks()
		}},
		"half of a name's calls, beside a lease that lingers": {timesOut: true, fires: true, start: func(s *service) {
			s.every(250*ms, s.do("n", 2*time.Second, 500*ms))
			s.every(10*ms, func(ctx context.Context, _ *lock.Locker) error {
				return s.lockers[0].With(lock.WithLinger(500*ms)).Do(ctx, "lingers", noop)
			})
		}},
		"two thirds of the calls, after 300 ms": {timesOut: true, fires: true, start: func(s *service) {
			s.every(100*ms, s.do("n", 300*ms, 300*ms))
		}},
		"nearly half of the calls, with deadlines of 150 ms": {timesOut: true, fires: true, start: func(s *service) {
			s.every(55*ms, func(ctx context.Context, l *lock.Locker) error {
				ctx, cancel := context.WithTimeout(ctx, 150*ms)
				defer cancel()
				return s.do("n", 0, 100*ms)(ctx, l)
			})
		}},
		"the only caller, once in 10 s": {timesOut: true, fires: true, start: func(s *service) {
			s.store.Take("n", time.Hour)
			s.every(10*time.Second, s.do("n", time.Second, 0))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			promtool := redistest.Program(t, "promtool", "prometheus")
			var series map[string][]string
			synctest.Test(t, func(t *testing.T) {
				var timedOut int64
				series, timedOut = runService(t, c.start)
				require.Equal(t, c.timesOut, timedOut > 0, "%d calls have timed out", timedOut)
			})
			out, err := exec.Command(promtool, "test", "rules", writeRuleTest(t, series, c.fires)).CombinedOutput()
			require.NoError(t, err, "%s", out)
		})
	}
}

// runService returns the scraped values of each series, and the number of timeouts.
// It checks that the exporters have counted that number.
func runService(t *testing.T, start func(*service)) (series map[string][]string, timedOut int64) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	s, registry := &service{ctx: ctx, store: locktest.New(t)}, prometheus.NewRegistry()
	for i := range s.lockers {
		s.exporters[i] = lockprom.New()
		s.lockers[i] = lock.NewWithStore(s.store, lock.WithObserver(s.exporters[i].Observe))
		labels := prometheus.Labels{"job": "app", "instance": fmt.Sprint(i)}
		prometheus.WrapRegistererWith(labels, registry).MustRegister(s.exporters[i])
	}
	start(s)
	series = map[string][]string{}
	for range serviceTime / scrapeInterval {
		time.Sleep(scrapeInterval)
		for name, value := range exposition(t, registry) {
			series[name] = append(series[name], value)
		}
	}
	stop()
	s.calls.Wait()
	for _, l := range s.lockers {
		testenv.Settle(t, l)
	}
	assert.EqualValues(t, s.timedOut.Load(), value(t, registry, "lock_timeouts_total"))
	return series, s.timedOut.Load()
}

// exposition returns the value of each series in Prometheus's text format.
func exposition(t *testing.T, g prometheus.Gatherer) map[string]string {
	var text strings.Builder
	for _, family := range testenv.Must(g.Gather()) {
		_, err := expfmt.MetricFamilyToText(&text, family)
		require.NoError(t, err)
	}
	values := map[string]string{}
	for line := range strings.Lines(text.String()) {
		if words := strings.Fields(line); words[0] != "#" {
			values[words[0]] = words[1]
		}
	}
	return values
}

// writeRuleTest returns a file for promtool. It expects no alert for nine minutes,
// and afterwards at most LockWaitsLong.
func writeRuleTest(t *testing.T, series map[string][]string, fires bool) string {
	const fired = `'count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))'`
	text := fmt.Appendf(nil, "rule_files: [%q]\ntests:\n- interval: %v\n  input_series:\n",
		testenv.Must(filepath.Abs("alerts.yml")), scrapeInterval)
	for _, name := range slices.Sorted(maps.Keys(series)) {
		text = fmt.Appendf(text, "  - {series: '%s', values: %s}\n",
			strings.Replace(name, `group="",`, "", 1), strings.Join(series[name], " "))
	}
	want := ""
	if fires {
		want = `{labels: '{alertname="LockWaitsLong"}', value: 1}`
	}
	text = fmt.Appendf(text, "  promql_expr_test:\n  - {expr: %s, eval_time: 9m, exp_samples: []}\n", fired)
	text = fmt.Appendf(text, "  - {expr: %s, eval_time: %v, exp_samples: [%s]}\n", fired, serviceTime-time.Minute, want)
	file := filepath.Join(t.TempDir(), "test.yml")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}
