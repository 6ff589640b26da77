package compat

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/releases"
)

const (
	modulePath = "github.com/lock/lock"
	repoRoot   = "../.."
	current    = "current"
)

// The releases that tests single out. .ci/releases says what each one added.
const (
	basicRelease     = "9b5a38d"
	extendedRelease  = "aeeb604"
	durableRelease   = "ffd54d9"
	clockRelease     = "b0aec6b"
	majorityRelease  = "6becaa9"
	printableRelease = "08a703c"
)

var onlyLast = flag.Bool("last-release", false, "skip the tests that need an earlier release than the last")

// releasesFrom returns the commits of the release first and of all later ones.
func releasesFrom(t *testing.T, first string) []string {
	t.Helper()
	commits, err := releases.Read(repoRoot)
	require.NoError(t, err)
	require.Contains(t, commits, first, ".ci/releases lacks a release")
	return commits[slices.Index(commits, first):]
}

// run runs a command in dir, requires it to succeed, and returns its output.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", cmd, out)
	return string(out)
}

// extract returns a directory with the source of a commit. It is the same for
// every run, because the path is part of the build cache's key.
func extract(t *testing.T, commit string) string {
	t.Helper()
	last, err := releases.Last(repoRoot)
	require.NoError(t, err)
	if *onlyLast && commit != last {
		t.Skip("not the last release")
	}
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	dir := filepath.Join(cache, "lock-compat", commit)
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	if exec.Command("git", "cat-file", "-e", commit).Run() != nil {
		redistest.Missing(t, "this checkout lacks commit "+commit+"; run: git fetch --unshallow")
	}
	require.NoError(t, os.MkdirAll(filepath.Dir(dir), 0o755))
	staging, err := os.MkdirTemp(filepath.Dir(dir), "staging")
	require.NoError(t, err)
	defer os.RemoveAll(staging)
	archive := filepath.Join(t.TempDir(), "source.tar")
	run(t, repoRoot, "git", "archive", "-o", archive, commit)
	run(t, staging, "tar", "-xf", archive)
	if err := os.Rename(staging, dir); err != nil {
		require.DirExists(t, dir, "%v", err) // a concurrent run may have been first
	}
	return dir
}

// modfileFlag returns a flag that makes the go command use the library in dir,
// and this module's versions of all other dependencies.
func modfileFlag(t *testing.T, dir string) string {
	t.Helper()
	dir, err := filepath.Abs(dir)
	require.NoError(t, err)
	temp := t.TempDir()
	run(t, "..", "cp", "go.mod", "go.sum", temp)
	run(t, temp, "go", "mod", "edit", "-replace", modulePath+"="+dir)
	return "-modfile=" + filepath.Join(temp, "go.mod")
}

// buildPeer builds the peer against a release, and returns the program's path.
func buildPeer(t *testing.T, commit string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "peer")
	run(t, ".", "go", "build", modfileFlag(t, extract(t, commit)), "-tags=release_"+commit,
		"-ldflags=-s", "-o", program, "./testdata/peer")
	return program
}
