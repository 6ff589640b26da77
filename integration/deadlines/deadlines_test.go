// Package deadlines checks that deadlines fail no calls that a name can serve. It
// runs random workloads on miniredis, in virtual time.
//
// Each run has one disturbance in its middle. Calls count if they end before that, or
// begin after the time for a recovery. A workload first runs without deadlines, which
// shows the longest call of each class of callers. It then runs with deadlines of at
// least minSlack times that, and hardly any call may fail.
//
// A seed decides the workload. The library's jitter and the order of simultaneous
// events differ between runs, so repeat a seed to reproduce a failure:
//
//	go -C integration test ./deadlines -run Random -seed 17 -seeds 1 -count 20 -v
package deadlines

import (
	"cmp"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 15, "how many seeds to run")
)

const (
	ms = time.Millisecond

	// minSlack is the lowest ratio of a deadline to the longest call of its class. A caller
	// is late in the last tenth of its time, and then lets others go first by design (see
	// internal/localqueue/late.go). With jitter, that fails calls whose usual wait is 88% of
	// their deadline or more. The longest call may also be 5% longer than was measured
	// before wasUnderestimated corrects it, so the ratio must exceed 1.05 / 0.88.
	minSlack = 1.2

	recoveryDeadlines = 40 // how many of the longest deadline a recovery may take
	backlogRounds     = 3  // how long a recovery takes without deadlines
	measuredRounds    = 20 // the length of each period that counts: see workload.round
)

func TestMain(m *testing.M) {
	redis.SetLogger(&logging.VoidLogger{})
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(redistest.Main(m))
}

func TestRandomWorkloads(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWorkload(seed)
			for range w.measurements() {
				w.measure(t)
			}
			problems := w.check(t, recoveryDeadlines, hardlyAny)
			if len(problems) > 0 && w.wasUnderestimated(t) {
				problems = w.check(t, recoveryDeadlines, hardlyAny)
			}
			for _, problem := range problems {
				t.Errorf("%s\n%v", problem, &w)
			}
		})
	}
}

// measurements returns how many runs are needed to find the longest calls. With uneven
// work, one run can miss them by over 10%, and minSlack allows for only 5%.
func (w *workload) measurements() int {
	uneven := slices.ContainsFunc(w.classes, func(c class) bool { return c.variation > 0 })
	tight := slices.ContainsFunc(w.classes, func(c class) bool { return c.slack == minSlack })
	if uneven && tight {
		return 6
	}
	return 1
}

// hardlyAny allows 5% of the calls to fail, or one, since timing varies between runs.
func hardlyAny(calls int) int { return max(calls/20, 1) }

// wasUnderestimated reports whether further runs without deadlines have clearly longer
// calls. If so, the deadlines were not what the properties require, and it corrects them.
func (w *workload) wasUnderestimated(t *testing.T) (was bool) {
	for range 10 {
		was = w.measure(t) > 1.05 || was
	}
	return was
}

// In these workloads no call may fail, except during the recovery.
func TestKnownWorkloads(t *testing.T) {
	acquirers := []class{{call: acquire, workers: 3, work: 400 * ms, deadline: time.Second}}
	spread := with(acquirers, func(c *class) { c.spread = true })
	quickBesideSlow := []class{
		{call: do, workers: 1, work: 5 * ms, deadline: 1200 * ms, firstLocker: 5},
		{call: do, workers: 5, work: 160 * ms, spread: true},
	}
	equals := []class{{call: do, workers: 3, work: 300 * ms, deadline: 1020 * ms}}
	for name, c := range map[string]struct {
		workload
		recovery int
	}{
		"Acquire, one Locker":    {workload{classes: acquirers}, 0},
		"Acquire, three Lockers": {workload{classes: spread}, 0},
		"AcquireAll":             {workload{classes: with(spread, func(c *class) { c.call = acquireAll })}, 0},
		"quick call hangs once":  {workload{classes: quickBesideSlow, disturbance: hang}, 0},
		"quick calls hang for 10 s": {
			workload{classes: quickBesideSlow, disturbance: hang, lasts: 10 * time.Second}, recoveryDeadlines,
		},
		"quick calls hang for 3 minutes": {
			workload{classes: quickBesideSlow, disturbance: hang, lasts: 3 * time.Minute}, recoveryDeadlines,
		},
		"one of three Lockers hangs once": {
			workload{classes: with(equals, func(c *class) { c.spread = true }), disturbance: hang}, 3,
		},
		"one of three hangs once": {workload{classes: equals, disturbance: hang}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.kind, c.roundTrip = basic, ms
			require.Empty(t, c.check(t, c.recovery, func(int) int { return 0 }))
		})
	}
}

func with(classes []class, change func(*class)) []class {
	classes = slices.Clone(classes)
	change(&classes[0])
	return classes
}

// measure runs w without deadlines, and lengthens them as its calls require. It returns
// the largest factor by which it has lengthened one.
func (w *workload) measure(t *testing.T) (growth float64) {
	unlimited := *w
	unlimited.ignoreDeadlines = true
	r := unlimited.run(t, backlogRounds*w.round())
	for i := range w.classes {
		c, longest := &w.classes[i], time.Duration(0)
		for _, call := range slices.Concat(r.before(i), r.after(i)) {
			require.NoError(t, call.err, "without deadlines")
			longest = max(longest, call.ended.Sub(call.began))
		}
		if needed := time.Duration(c.slack * float64(longest)); needed > c.deadline {
			growth, c.deadline = max(growth, float64(needed)/float64(c.deadline)), needed
		}
	}
	return growth
}

// check runs w, and allows the given number of deadlines for the recovery. It describes
// each period in which more calls of a class have failed than allowed returns.
func (w *workload) check(t *testing.T, recovery int, allowed func(calls int) int) (problems []string) {
	longest := slices.MaxFunc(w.classes, func(a, b class) int { return cmp.Compare(a.deadline, b.deadline) }).deadline
	r := w.run(t, time.Duration(recovery)*longest)
	for i := range w.classes {
		for period, calls := range map[string][]outcome{"before": r.before(i), "after": r.after(i)} {
			total := len(calls)
			require.Positive(t, total, "class %d made no call %s the disturbance", i, period)
			failed := slices.DeleteFunc(calls, func(c outcome) bool { return c.err == nil })
			if len(failed) > allowed(total) {
				problems = append(problems, fmt.Sprintf("class %d, %s the disturbance: %d of %d calls failed: %v",
					i, period, len(failed), total, failed[0].err))
			}
		}
	}
	return problems
}
