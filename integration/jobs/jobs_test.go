// Package jobs checks that a scheduled job runs exactly once per tick, although Redis
// fails near the tick. It runs random scenarios on miniredis, in virtual time, with the
// default TTL. The processes start within a TTL of each other, and Redis keeps its data.
//
//   - No tick starts twice, except that TryOnce repeats a strict job that an outage has stopped.
//   - No tick is skipped and no job is stopped by a short fault, by an outage of a minority
//     of Redlock's nodes, or, on a basic Locker, by an outage that ends within the window.
//   - With a window of a minute, the same holds for the pause after a restart, also with a TTL
//     of two minutes, and if Redis has lost its data before the tick.
//   - Without a window, a tick that such an outage of Redlock skips has an error other than ErrHeld.
//   - A process that has exited blocks the name for twice the window, or for the TTL
//     if that is longer.
//
// A seed decides the scenario. The library's jitter and the order of simultaneous
// events differ between runs, so repeat a seed to reproduce a failure:
//
//	go -C integration test ./jobs -run ExactlyOnce -seed 17 -seeds 1 -count 20 -v
package jobs

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/assert"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 100, "how many seeds to run")
)

func TestMain(m *testing.M) {
	redis.SetLogger(&logging.VoidLogger{})
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(redistest.Main(m))
}

func TestEachTickRunsExactlyOnce(t *testing.T) { testSeeds(t, *seeds, newScenario) }

// The first quarter of the seeds runs again with restarts.
func TestPauseAfterRestartCostsNoTick(t *testing.T) { testSeeds(t, (*seeds+3)/4, newRestarts) }

func TestContestOnRedlockHasOneWinner(t *testing.T) { testSeeds(t, *seeds, newContest) }

func testSeeds(t *testing.T, count uint64, generate func(seed uint64) scenario) {
	var total tally
	t.Cleanup(func() { t.Log(&total) })
	for seed := *firstSeed; seed < *firstSeed+count; seed++ {
		s := generate(seed)
		t.Run(fmt.Sprint(seed, ",", s.call), func(t *testing.T) {
			t.Parallel()
			for i, tick := range s.run(t) {
				total.add(tick, s.mustComplete(s.faults[i], tick))
				s.check(t, i, tick)
			}
		})
	}
}

func TestJobWithinMaxHoldSurvivesOutage(t *testing.T) {
	for _, kind := range []kind{plain, onePermit, writer, quorum} {
		t.Run(string(kind), func(t *testing.T) {
			s := scenario{
				kind: kind, durability: basic, call: tryDo, skews: []time.Duration{0, 2 * time.Second},
				window: time.Minute, maxHold: 25 * time.Second, roundTrip: ms, work: 20 * time.Second,
				faults: []fault{
					{kind: pause, offset: time.Second, lasts: 15 * time.Second, nodes: 3},
					{kind: refusal, offset: time.Second, lasts: 15 * time.Second, nodes: 3},
				},
			}
			for i, tick := range s.run(t) {
				s.check(t, i, tick)
			}
		})
	}
}

// This shows that the faults can skip a tick. One retry covers the other kinds.
func TestTicksAreSkippedWithoutWindow(t *testing.T) {
	s := scenario{kind: plain, durability: grace, call: tryDo, skews: []time.Duration{0}, roundTrip: ms}
	for _, kind := range []faultKind{pause, refusal, gracePeriod, restart} {
		s.faults = append(s.faults, fault{kind: kind, offset: -time.Second, lasts: shortFault, nodes: 1})
	}
	for i, tick := range s.run(t) {
		assert.Zero(t, tick.starts, s.faults[i].kind)
	}
}

// This shows that those restarts cause a pause, which only the window outlasts.
func TestPauseSkipsTicksWithoutWindow(t *testing.T) {
	s := scenario{kind: plain, durability: basic, call: tryDo, skews: []time.Duration{0}, roundTrip: ms}
	for _, kind := range []faultKind{shutdown, crash} {
		s.faults = append(s.faults, fault{kind: kind, offset: -time.Second, nodes: 1})
	}
	for i, tick := range s.run(t) {
		assert.ErrorIs(t, errors.Join(tick.failures...), lock.ErrGracePeriod, s.faults[i].kind)
	}
}

// check asserts the guarantees for the i-th tick.
func (s scenario) check(t *testing.T, i int, got tick) {
	t.Helper()
	if problem := s.problem(s.faults[i], got); problem != "" {
		t.Errorf("tick %d %s\n  result: %v\n  fault: %+v\n  scenario: %+v", i, problem, got, s.faults[i], s)
	}
}

// problem returns the guarantee that a tick has broken, or "".
func (s scenario) problem(f fault, got tick) string {
	switch {
	case s.call == tryOnce && s.mayBeStopped(f) && got.starts == 2 && got.completions == 1:
		// The stopped run has failed, and so has freed the name for a process that was still retrying.
	case got.starts > 1:
		return "started more than once"
	case got.starts == 0 && s.window == 0 && len(got.failures) == 0:
		return "was skipped, and every call got ErrHeld"
	case got.starts == 0 && s.mustStart(f, got):
		return "was skipped"
	case !s.mustComplete(f, got):
	case got.completions == 0:
		return "was stopped"
	case len(got.failures) > 0:
		return "had errors"
	}
	return ""
}

// mustStart reports whether some process must start the job despite f.
func (s scenario) mustStart(f fault, got tick) bool {
	end := f.offset + f.lasts
	switch {
	case s.window == 0:
		return false
	case f.lasts <= shortFault, f.nodes <= s.nodes()/2:
		return true
	case s.kind == quorum && s.call == tryClaim:
		return false // it begins as a lease of the TTL, and afterwards takes its own key for another's
	case f.kind == restart, got.earlierRestart:
		end += ttl + 2*time.Second // the grace period begins at the next retry
	}
	return end <= s.window
}

// mustComplete reports whether the job must also run to its end.
func (s scenario) mustComplete(f fault, got tick) bool {
	return s.mustStart(f, got) && !s.mayBeStopped(f)
}

// mayBeStopped reports whether f may outlast the job's lease, which on a strict Locker
// lasts only for the TTL.
func (s scenario) mayBeStopped(f fault) bool { return s.durability != basic && f.lasts > shortFault }

// A tally counts ticks by their result, for the log.
type tally struct {
	mu                        sync.Mutex // guards the counts
	mustComplete, mayBeMissed counts
}

type counts struct{ ticks, startedTwice, stopped, skipped int }

func (a *tally) add(got tick, mustComplete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := &a.mayBeMissed
	if mustComplete {
		c = &a.mustComplete
	}
	c.ticks++
	if got.starts > 1 {
		c.startedTwice++
	}
	if got.completions < got.starts {
		c.stopped++
	}
	if got.starts == 0 {
		c.skipped++
	}
}

func (a *tally) String() string {
	return fmt.Sprintf("must complete: %+v; may be stopped or skipped: %+v", a.mustComplete, a.mayBeMissed)
}
