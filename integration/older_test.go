package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
)

// older lists the commits whose processes must interoperate with this version.
// One is removed when the changelog says that it may no longer run beside it.
var older = []string{"677ee71", "aeeb604", "ffd54d9"}

// programOf builds the test program of this module as it was at a commit.
func programOf(t *testing.T, commit string) string {
	t.Helper()
	if exec.Command("git", "cat-file", "-e", commit).Run() != nil {
		redistest.Missing(t, "the history of this checkout does not go back to "+commit+", to get it run: git fetch --unshallow")
	}
	dir := t.TempDir()
	archive := exec.Command("sh", "-c", `git -C .. archive "$1" | tar -x -C "$2"`, "sh", commit, dir)
	out, err := archive.CombinedOutput()
	require.NoError(t, err, "%s", out)
	program := filepath.Join(dir, "older")
	build := exec.Command("go", "test", "-vet=off", "-c", "-o", program, ".")
	build.Dir = filepath.Join(dir, "integration")
	out, err = build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

// During a deployment both versions take the same locks.
func TestAnOlderVersionRunsBesideThisOne(t *testing.T) {
	for _, commit := range older {
		t.Run(commit, func(t *testing.T) { runBeside(t, commit) })
	}
}

func runBeside(t *testing.T, commit string) {
	this, err := os.Executable()
	require.NoError(t, err)
	w := newWorld(t, worker.Config{Names: []string{"a", "b", "c"}, TTL: time.Second, Handoffs: -1, Goroutines: 4, Stay: 2 * time.Millisecond})
	w.programs = []string{this, programOf(t, commit)}
	for range 4 {
		w.spawn()
	}
	sleep(5 * time.Second)
	events := w.finish()
	r := history.Check(events, w.conditions())
	t.Log(r)
	require.Empty(t, r.Violations)
	took := map[int]int{}
	for _, e := range events {
		if e.Kind == history.Acquired {
			took[e.Worker]++
		}
	}
	for id := 1; id <= 4; id++ {
		require.Greater(t, took[id], 100, "each gets its turn: %v", took)
	}
	w.requireNoKeys()
}
