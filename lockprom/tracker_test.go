package lockprom_test

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/lockprom"
	"github.com/lock/lock/locktest"
)

var groupByName = lockprom.WithGroup(func(name string) string { return name })

// scrape returns each series under its name and label values, joined by "/". The
// value of a histogram is its count.
func scrape(t *testing.T, c prometheus.Collector) map[string]float64 {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	require.NoError(t, err)
	series := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			key := family.GetName()
			for _, label := range m.GetLabel() {
				key += "/" + label.GetValue()
			}
			series[key] = m.GetGauge().GetValue() + m.GetCounter().GetValue() +
				float64(m.GetHistogram().GetSampleCount())
		}
	}
	return series
}

func requireAges(t *testing.T, m *lockprom.Metrics, hold, wait time.Duration) {
	t.Helper()
	series := scrape(t, m)
	require.Equal(t, hold.Seconds(), series["lock_oldest_hold_seconds/"], "hold")
	require.Equal(t, wait.Seconds(), series["lock_oldest_wait_seconds/"], "wait")
}

// newLocker returns a Locker that reports to m and is drained after the test.
func newLocker(t *testing.T, m *lockprom.Metrics) *lock.Locker {
	l := lock.NewWithStore(locktest.New(t), lock.WithObserver(m.Observe))
	t.Cleanup(func() { require.NoError(t, l.Wait(context.Background())) })
	return l
}

func hang(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestNewExportsZeros(t *testing.T) {
	for _, m := range []*lockprom.Metrics{lockprom.New(), lockprom.New(groupByName)} {
		names := map[string]bool{}
		for key, value := range scrape(t, m) {
			require.Zero(t, value, key)
			names[strings.Split(key, "/")[0]] = true
		}
		require.Len(t, names, 16)
	}
}

func TestGroupOverflow(t *testing.T) {
	for limit, m := range map[int]*lockprom.Metrics{
		100: lockprom.New(groupByName),
		3:   lockprom.New(groupByName, lockprom.WithMaxGroups(3)),
	} {
		for i := range 901 {
			m.Observe(lock.Event{Kind: lock.Granted, Name: strconv.Itoa(i % 900)})
		}
		series := scrape(t, m)
		require.EqualValues(t, 900-limit, series["lock_held/_overflow"])
		require.EqualValues(t, 2, series["lock_held/0"])
		require.NotContains(t, series, "lock_held/"+strconv.Itoa(limit))
	}
	require.Panics(t, func() { lockprom.WithMaxGroups(0) })
}

func TestGroupInvalidUTF8(t *testing.T) {
	m := lockprom.New(groupByName)
	m.Observe(lock.Event{Kind: lock.Granted, Name: "a\xff"})
	require.EqualValues(t, 1, scrape(t, m)["lock_held/a\uFFFD"])
}

func TestAgesStuckAmongHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New()
		l := newLocker(t, m)
		stuck, err := l.Acquire(t.Context(), "stuck")
		require.NoError(t, err)
		defer stuck.Release(t.Context()) // or the cleanup would hang after a failure
		for range 5 {
			require.NoError(t, l.Do(t.Context(), "healthy", noop))
			require.ErrorIs(t, l.TryDo(t.Context(), "stuck", noop), lock.ErrHeld)
			time.Sleep(time.Minute)
		}
		requireAges(t, m, 5*time.Minute, 0)
		for range 2 {
			go l.Do(t.Context(), "stuck", noop)
			time.Sleep(time.Minute)
		}
		requireAges(t, m, 7*time.Minute, 2*time.Minute)
		require.NoError(t, stuck.Release(t.Context()))
		require.NoError(t, l.Wait(t.Context()))
		requireAges(t, m, 0, 0)
	})
}

func TestAgesExcludeLongLived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New(lockprom.WithLongLived(func(name string) bool { return name == "batch" }))
		l := newLocker(t, m)
		election := context.WithValue(t.Context(), struct{ LockElection string }{"cron"}, true)
		for range 2 {
			go l.Do(t.Context(), "batch", hang)
			go l.Do(election, "cron", hang)
			go leader.Run(t.Context(), l, "controller", hang)
		}
		time.Sleep(time.Minute)
		requireAges(t, m, 0, 0)
		require.EqualValues(t, 3, scrape(t, m)["lock_waiting/"])

		go l.Do(election, "taken by the leader", hang)
		time.Sleep(time.Minute)
		requireAges(t, m, time.Minute, 0)
	})
}

func TestAgesRecoverFromDroppedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		m.Observe(lock.Event{Kind: lock.Granted, ID: 1, At: time.Now(), TTL: 10 * time.Second})
		m.Observe(lock.Event{Kind: lock.Waiting, ID: 2, At: time.Now(), Context: ctx})
		m.Observe(lock.Event{Kind: lock.FellBack, ID: 2})
		time.Sleep(time.Second)
		requireAges(t, m, time.Second, time.Second)
		time.Sleep(time.Minute)
		requireAges(t, m, 0, 0)
	})
}

func TestAgesKeepWaitThroughOtherEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := lockprom.New()
		for _, kind := range []lock.EventKind{lock.Waiting, lock.GracePeriod, "a future kind"} {
			m.Observe(lock.Event{Kind: kind, ID: 1, At: time.Now()})
		}
		time.Sleep(time.Minute)
		requireAges(t, m, 0, time.Minute)
	})
}

func TestAgesFollowHolder(t *testing.T) {
	hold := func(t *testing.T, l *lock.Locker) *lock.Lock {
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		return lk
	}
	for name, acquire := range map[string]func(*testing.T, *lock.Locker) lock.Locks{
		"WithMaxHold without renewals": func(t *testing.T, l *lock.Locker) lock.Locks {
			return lock.Locks{hold(t, l.With(lock.WithTTL(time.Hour), lock.WithMaxHold(time.Hour)))}
		},
		"Extend": func(t *testing.T, l *lock.Locker) lock.Locks {
			lk := hold(t, l)
			require.NoError(t, lk.Extend(t.Context(), time.Hour))
			return lock.Locks{lk}
		},
		"handoff": func(t *testing.T, l *lock.Locker) lock.Locks {
			first := hold(t, l)
			time.AfterFunc(time.Millisecond, func() { _ = first.Release(t.Context()) })
			return lock.Locks{hold(t, l)}
		},
		"AcquireAll": func(t *testing.T, l *lock.Locker) lock.Locks {
			all, err := l.AcquireAll(t.Context(), []string{"a", "b"})
			require.NoError(t, err)
			return all
		},
		"Handover": func(t *testing.T, l *lock.Locker) lock.Locks {
			ticket, err := hold(t, l).Handover(t.Context())
			require.NoError(t, err)
			time.Sleep(time.Second)
			lk, err := l.Resume(t.Context(), ticket)
			require.NoError(t, err)
			return lock.Locks{lk}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := lockprom.New()
				l := newLocker(t, m)
				held := acquire(t, l)
				defer held.Release(t.Context())
				require.NoError(t, newLocker(t, m).Do(t.Context(), "n", noop)) // on another store
				time.Sleep(time.Minute)
				requireAges(t, m, time.Minute, 0)
				require.NoError(t, held.Release(t.Context()))
				require.NoError(t, l.Wait(t.Context()))
				requireAges(t, m, 0, 0)
			})
		})
	}
}

func TestSlackOmitsShortLeaseFromQueue(t *testing.T) {
	for _, from := range []lock.Origin{lock.Passed, lock.Handoff} {
		for _, longLived := range []bool{false, true} {
			m := lockprom.New(lockprom.WithLongLived(func(string) bool { return longLived }))
			granted, ttl := time.Now(), 10*time.Second
			samplesAfterRenewal := func(at time.Duration) float64 {
				m.Observe(lock.Event{Kind: lock.Renewed, At: granted.Add(at), TTL: ttl, Left: time.Second})
				return scrape(t, m)["lock_renewal_slack_ratio/"]
			}
			m.Observe(lock.Event{Kind: lock.Granted, At: granted, TTL: ttl, From: from})
			require.Zero(t, samplesAfterRenewal(10*time.Millisecond), from)
			require.EqualValues(t, 1, samplesAfterRenewal(9*time.Second), "a late renewal counts")
		}
	}
}

func TestTrackerMatchesLockotel(t *testing.T) {
	ours, err := os.ReadFile("tracker.go")
	require.NoError(t, err)
	theirs, err := os.ReadFile("../lockotel/tracker.go")
	require.NoError(t, err)
	require.Equal(t, string(ours), strings.Replace(string(theirs), "lockotel", "lockprom", 1))
}
