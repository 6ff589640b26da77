package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/releases"
)

// previousOn returns a session of the previous release. It is nil unless the program
// was built with release_previous.go.
var previousOn func(rdb *redis.Client, w *workload) *session

// linkPrevious builds this program with the previous release in it. A program cannot
// import two versions of one module, so the release gets the module path "previous/lock".
const linkPrevious = `set -eu
release=$1 dir=$2 bench=$PWD
shift 2
mkdir "$dir/lock"
git -C .. archive -o "$dir/source.tar" "$release"
(
  cd "$dir"
  tar -xf source.tar -C lock
  grep -rl --include='*.go' --include=go.mod github.com/lock/lock lock |
    xargs sed -i s,github.com/lock/lock,previous/lock,
  GOWORK=$dir/go.work go work init ./lock "$bench"
)
GOWORK=$dir/go.work go build -o "$dir/bench" "$@"
`

// versusRelease compares this tree with the previous release, within one process. It
// shows the sum of changes that were each too small to notice.
func versusRelease(s *env) {
	previousRelease, err := releases.Last("..")
	if err != nil {
		s.Fatalf("finding the previous release (run this in bench): %v", err)
	}
	dir := s.TempDir()
	// Files that are named on the command line are built whatever their constraints.
	isTest := func(file string) bool { return strings.HasSuffix(file, "_test.go") }
	files := slices.DeleteFunc(must(filepath.Glob("*.go")), isTest)
	args := append([]string{"-c", linkPrevious, "link", previousRelease, dir}, files...)
	if out, err := exec.CommandContext(s.ctx, "sh", args...).CombinedOutput(); err != nil {
		s.Fatalf("linking %s (run this in bench, in a full clone): %v\n%s", previousRelease, err, out)
	}
	j := releaseJob{Rounds: 2 * s.pairs, Ops: s.ops}
	t := s.Table(fmt.Sprintf("Both versions run in one process, on loopback, in %d paired rounds:", j.Rounds),
		"Workload", "Time relative to "+previousRelease)
	cmd := job{URL: s.url, Release: &j}.runBy(s.ctx, filepath.Join(dir, "bench"))
	for i, ratio := range must(resultOf[[]string](cmd)) {
		t.Add(workloads[i].name, ratio)
	}
}

// workload is a number of goroutines that each acquire and release in a loop.
type workload struct {
	name                       string
	goroutines, lockers, names int     // goroutines share the Lockers and the names evenly
	cycles                     float64 // per goroutine and round, as a multiple of the -ops flag
	defaultClient              bool    // without ContextTimeoutEnabled
	clockFences                bool
	noise                      bool           // compare the previous release with itself
	grace                      *time.Duration // for WithGracePeriod
}

var workloads = []workload{
	{name: "Noise check: the release against itself", goroutines: 1, lockers: 1, names: 1, cycles: 1, noise: true},
	// This waits for a grace period, so the others get a server whose first TTL is over.
	{name: "A free lock, `WithGracePeriod`", goroutines: 1, lockers: 1, names: 1, cycles: 1, grace: new(ttl)},
	{name: "A free lock, `WithGracePeriod(0)`", goroutines: 1, lockers: 1, names: 1, cycles: 1, grace: new(0 * ttl)},
	{name: "A free lock", goroutines: 1, lockers: 1, names: 1, cycles: 1},
	{name: "A free lock, default client", goroutines: 1, lockers: 1, names: 1, cycles: 1, defaultClient: true},
	{name: "A free lock, clock fences", goroutines: 1, lockers: 1, names: 1, cycles: 1, clockFences: true},
	{name: "64 goroutines, each on its own name", goroutines: 64, lockers: 1, names: 64, cycles: 0.1},
	{name: "64 goroutines on one name", goroutines: 64, lockers: 1, names: 1, cycles: 0.3},
	{name: "8 Lockers on one name, each with its own client", goroutines: 8, lockers: 8, names: 1, cycles: 0.05},
}

// releaseJob makes a child measure each workload, and return the formatted ratios.
type releaseJob struct{ Rounds, Ops int }

func (j *releaseJob) run(s *env) (results []string) {
	for _, w := range workloads {
		currentOn := func(rdb *redis.Client, w *workload) *session {
			l := lock.New(rdb, lock.WithTTL(ttl))
			if w.clockFences {
				l = l.With(lock.WithClockFencing())
			}
			if w.grace != nil {
				l = l.With(lock.WithGracePeriod(*w.grace))
			}
			return oursOn(l)
		}
		if w.noise {
			currentOn = previousOn
		}
		var sessions [2][]*session
		for range w.lockers {
			sessions[0] = append(sessions[0], currentOn(s.client(!w.defaultClient), &w))
			sessions[1] = append(sessions[1], previousOn(s.client(!w.defaultClient), &w))
		}
		round := func(i int) float64 {
			start := time.Now()
			check(w.run(s.ctx, sessions[i], max(int(w.cycles*float64(j.Ops)), 1)))
			return float64(time.Since(start))
		}
		s.inRounds(1, len(sessions), round) // warm-up
		times := s.inRounds(j.Rounds, len(sessions), round)
		results = append(results, ratio(ratios(times[0], times[1])))
	}
	return results
}

func (w workload) run(ctx context.Context, sessions []*session, cycles int) error {
	ctx, cancel := context.WithCancel(ctx) // as a request's context is
	defer cancel()
	prefix := newName()
	return each(w.goroutines, func(i int) error {
		name := fmt.Sprint(prefix, ":", i%w.names)
		return repeat(cycles, func() error { return sessions[i%w.lockers].once(ctx, name) })
	})
}
