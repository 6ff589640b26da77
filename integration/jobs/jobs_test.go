// Package jobs checks that a scheduled job runs exactly once per tick, although Redis
// fails near the tick. It runs random scenarios on miniredis, in virtual time.
//
// A seed decides the scenario. The library's jitter and the order of simultaneous
// events differ between runs, so repeat a seed to reproduce a failure:
//
//	go -C integration test ./jobs -run ExactlyOnce -seed 17 -seeds 1 -count 20 -v
package jobs

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/assert"

	"github.com/lock/lock/internal/redistest"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 100, "how many seeds to run")
)

// window outlasts a fault and the grace period that may follow it.
const window = 20 * time.Second

func TestMain(m *testing.M) {
	redis.SetLogger(&logging.VoidLogger{})
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(redistest.Main(m))
}

func TestEachTickRunsExactlyOnce(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			s := newScenario(seed)
			for i, tick := range s.run(t, window) {
				assert.Equal(t, 1, tick.runs, "runs at tick %d of %+v", i, s)
				assert.Empty(t, tick.failures, "tick %d of %+v", i, s)
			}
		})
	}
}

// This shows that the scenarios can fail.
func TestTicksAreSkippedWithoutWindow(t *testing.T) {
	skipped, all := map[faultKind]int{}, map[faultKind]int{}
	for seed := range uint64(30) {
		s := newScenario(seed)
		for i, tick := range s.run(t, 0) {
			if all[s.faults[i].kind]++; tick.runs == 0 {
				skipped[s.faults[i].kind]++
			}
		}
	}
	t.Logf("skipped %v of %v", skipped, all)
	for _, kind := range []faultKind{pause, refusal, gracePeriod} { // one retry covers the others
		assert.Positive(t, skipped[kind], kind)
	}
}
