package bounds

import (
	"flag"
	"log/slog"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"
)

var (
	pattern = flag.String("cells", "", "run the cells that match this regular expression, instead of the sample")
	procs   = flag.Int("procs", 2, "GOMAXPROCS, on which the pool's size and the library's thresholds depend")
)

func TestMain(m *testing.M) {
	flag.Parse()
	runtime.GOMAXPROCS(*procs)
	slog.SetDefault(slog.New(slog.DiscardHandler))
	redis.SetLogger(&logging.VoidLogger{})
	// Each cell starts with a collection. At the default pace, the runtime would
	// return the heap to the system each time.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(1 << 30)
	m.Run()
}

// pinned matches cells that the sample always has, because their faults need
// more than a pair of values to show.
var pinned = regexp.MustCompile(strings.Join([]string{
	"cluster-failover/3000/Do/few/default",
	"cluster-half-open/100/Release/used/default",
	"cluster-half-open/1/TryDo-strict/used/timeouts",
	"cluster-one-frozen/3000/TryDo/new/default",
	"redlock-half-open/3000/Extend/used/default",
	"redlock-slow/3000/Do/used/default",
	"server-busy/100/Fence.Set/used/default",
	"server-exhausted/100/Fence.Set/used/default",
	"server-half-open/100/TryDo/few/default",
	"server-half-open/3000/Release/used/default",
	"server-half-open/100/Release-beside-Do/used/default",
	"server-hung/100/Fence.Set/(new|used)/default",
}, "|"))

// selectedCells returns the cells that the flags ask for.
func selectedCells(t *testing.T) []cell {
	matcher, sampled := pinned, sample(allCells())
	if *pattern != "" {
		var err error
		matcher, err = regexp.Compile(*pattern)
		require.NoError(t, err, "-cells")
		sampled = nil
	}
	cells := slices.DeleteFunc(allCells(), func(c cell) bool {
		return !matcher.MatchString(c.String()) && !slices.Contains(sampled, c)
	})
	require.NotEmpty(t, cells, "no cell matches; a cell's name looks like %s", allCells()[0])
	return cells
}

func TestBounds(t *testing.T) {
	cells := selectedCells(t)
	var older []version
	for commit := range strings.FieldsFuncSeq(*against, func(r rune) bool { return r == ',' }) {
		older = append(older, startVersion(t, commit))
	}
	var first, again func(*testing.T, cell) result
	if *commit == "" {
		s := startServers(t)
		first, again = s.check, s.check
	} else {
		require.NotEmpty(t, older, "-commit needs -against")
		v := startVersion(t, *commit)
		first, again = v.cached, v.measure
	}
	for _, c := range cells {
		t.Run(c.String(), func(t *testing.T) {
			r := first(t, c)
			t.Log(r)
			for _, v := range older {
				v.compare(t, c, r, again)
			}
		})
	}
}

// check measures a cell, and fails the test if the result breaks a rule.
func (s servers) check(t *testing.T, c cell) result {
	r := s.measure(t, c)
	for _, violation := range c.violations(r) {
		t.Error(violation)
	}
	return r
}

func TestSampleCoversAllPairs(t *testing.T) {
	pairsOf := func(cells []cell) map[pair]bool {
		pairs := map[pair]bool{}
		for _, c := range cells {
			for _, p := range c.pairs() {
				pairs[p] = true
			}
		}
		return pairs
	}
	require.Equal(t, pairsOf(allCells()), pairsOf(sample(allCells())))
}
