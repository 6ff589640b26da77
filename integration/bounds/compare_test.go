package bounds

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	against = flag.String("against", "", "list the cells that are worse than at any of these comma-separated commits")
	cache   = flag.String("cache", "", "with -against, a directory that keeps the results of commits for the next run")
	commit  = flag.String("commit", "", "with -against, compare this commit instead of checking the working tree")
	serve   = flag.Bool("serve", false, "used by -against: measure the cells that standard input names")
)

// comparisons is how often in a row a cell must be worse. Backoffs and the
// scheduler are random, so one version differs from itself now and then.
const comparisons = 4

// perfect is a result in which every call succeeds at once.
var perfect = result{Calls: map[role]*tally{callers: {}, neighbor: {}, bystander: {}}}

// compare fails the test if a cell's result, and each that again returns, is
// worse than v's.
func (v version) compare(t *testing.T, c cell, is result, again func(*testing.T, cell) result) {
	if !is.worseThan(perfect) {
		return // so v need not be measured
	}
	was := v.cached(t, c)
	for i := 1; i < comparisons && is.worseThan(was); i++ {
		was, is = v.measure(t, c), again(t, c)
	}
	if is.worseThan(was) {
		t.Errorf("worse than %s\nbefore: %v\nafter:  %v", v.commit, was, is)
	}
}

// worseThan reports whether r fails more calls, loses more locks or takes clearly
// longer than old. Taking longer to fail fewer calls is not worse.
func (r result) worseThan(old result) bool {
	more := func(now, before int) bool { return now > before+before/20 }
	return more(r.Lost, old.Lost) || slices.ContainsFunc(roles, func(who role) bool {
		is, was := r.Calls[who], old.Calls[who]
		longer := is.Slowest > was.Slowest*5/4+2*slowRoundTrip
		return more(is.Failed, was.Failed) || longer && is.Failed >= was.Failed
	})
}

func TestWorseThan(t *testing.T) {
	of := func(failed int, slowest time.Duration, lost int) result {
		return result{map[role]*tally{callers: {}, neighbor: {}, bystander: {Failed: failed, Slowest: slowest}}, lost}
	}
	old := of(100, 4*time.Second, 0)
	require.False(t, of(105, 5200*time.Millisecond, 0).worseThan(old))
	require.False(t, of(99, time.Minute, 0).worseThan(old))
	require.True(t, of(106, time.Second, 0).worseThan(old))
	require.True(t, of(100, 5201*time.Millisecond, 0).worseThan(old))
	require.True(t, of(0, time.Second, 1).worseThan(old))
	require.True(t, of(1, 0, 0).worseThan(of(0, 0, 0)))
}

// buildScript builds today's table and test servers with the library of a commit.
const buildScript = `set -eu
commit=$1 dir=$2
git archive -o "$dir/source.tar" "$commit"
tar -xf "$dir/source.tar" -C "$dir"
for path in integration/bounds internal/redistest go.mod go.sum integration/go.mod integration/go.sum; do
  rm -rf "$dir/$path"
  cp -R "$path" "$dir/$path"
done
go -C "$dir/integration" test -vet=off -trimpath -c -o "$dir/bounds.test" ./bounds
`

// A version is a process that measures cells with one version of the library.
type version struct {
	commit  string
	cells   io.Writer
	results *json.Decoder
}

func startVersion(t *testing.T, commit string) version {
	dir := t.TempDir()
	build := exec.Command("sh", "-c", buildScript, "sh", commit, dir)
	build.Dir = "../.."
	out, err := build.CombinedOutput()
	require.NoError(t, err, "building %s:\n%s", commit, out)
	program := filepath.Join(dir, "bounds.test")
	results, resultsEnd, err := os.Pipe()
	require.NoError(t, err)
	defer resultsEnd.Close()
	cmd := exec.Command(program, "-test.run=^TestServeCells$", "-serve", fmt.Sprint("-procs=", *procs))
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = t.Output(), t.Output(), []*os.File{resultsEnd}
	cells, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		defer results.Close()
		require.NoError(t, cells.Close())
		require.NoError(t, cmd.Wait())
	})
	return version{commit, cells, json.NewDecoder(results)}
}

func (v version) measure(t *testing.T, c cell) (r result) {
	require.NoError(t, errorOf(fmt.Fprintln(v.cells, c)))
	require.NoError(t, v.results.Decode(&r))
	return r
}

// cached is like measure, but uses the directory of -cache if there is one.
func (v version) cached(t *testing.T, c cell) (r result) {
	if *cache == "" {
		return v.measure(t, c)
	}
	file := filepath.Join(*cache, fmt.Sprint(v.commit, "-", *procs), c.String())
	if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, &r) == nil {
		return r
	}
	r = v.measure(t, c)
	text, err := json.Marshal(r)
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
	require.NoError(t, os.WriteFile(file, text, 0o644))
	return r
}

// TestServeCells is the main function of a version's process.
func TestServeCells(t *testing.T) {
	if !*serve {
		t.Skip("runs only as a child of TestBounds")
	}
	s, results, byName := startServers(t), json.NewEncoder(os.NewFile(3, "results")), map[string]cell{}
	for _, c := range allCells() {
		byName[c.String()] = c
	}
	for name := ""; errorOf(fmt.Scanln(&name)) == nil; {
		require.NoError(t, results.Encode(s.measure(t, byName[name])))
	}
}
