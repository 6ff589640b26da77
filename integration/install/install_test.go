// Package install tests that users can install every module without a checkout
// or a replace directive, whether or not the repository has tags.
package install

import (
	"debug/buildinfo"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestInstall installs HEAD, so it does not see uncommitted changes.
func TestInstall(t *testing.T) {
	requireHistory(t)
	commit := run(t, repoRoot, "git", "rev-parse", "HEAD")
	pins := map[string]string{}
	for _, addon := range addons {
		pins[addon] = libraryVersion(t, filepath.Join(repoRoot, addon))
	}
	cache := isolate(t)
	serveGit(t)
	zips := publishZips(t, cache, commit, pins)

	t.Run("pins", func(t *testing.T) {
		// A pseudo-version that ignores an earlier tag sorts below it, so a user who
		// requires that tag would build the add-on against older code than it pins.
		for addon, pin := range pins {
			if pseudoVersion.MatchString(pin) {
				require.Equal(t, resolve(t, ".", commitOf(t, ".", pin)), pin, "the pin of %s", addon)
			}
		}
	})
	t.Run("git", func(t *testing.T) {
		evictLibrary(t, cache)
		installAll(t, commit, pins)
	})
	t.Run("zip", func(t *testing.T) {
		evictLibrary(t, cache)
		t.Setenv("GOPROXY", "file://"+zips+","+os.Getenv("GOPROXY"))
		t.Setenv("GONOPROXY", "none")
		t.Setenv("GOVCS", "*:off")
		installAll(t, commit, pins)
	})
}

func installAll(t *testing.T, commit string, pins map[string]string) {
	t.Run("library", func(t *testing.T) {
		require.Equal(t, commit, commitOf(t, ".", libraryVersion(t, get(t, library, commit))))
	})
	for _, addon := range addons {
		t.Run(path.Base(addon), func(t *testing.T) {
			require.Equal(t, pins[addon], libraryVersion(t, get(t, library+"/"+addon, commit)))
		})
	}
	t.Run("lock", func(t *testing.T) {
		program := install(t, library+"/cmd/lock", commit)
		require.Contains(t, run(t, ".", program, "--help"), "doctor")
		info, err := buildinfo.ReadFile(program)
		require.NoError(t, err)
		require.Equal(t, library, info.Main.Path, "the command must use the library of its commit")
	})
	t.Run("lockcheck", func(t *testing.T) {
		program := install(t, library+"/lockcheck/cmd/lockcheck", commit)
		require.Contains(t, run(t, ".", program, "help"), "lockrelease")
	})
	t.Run("latest", func(t *testing.T) {
		for _, module := range modules {
			latest := resolve(t, module, "latest")
			if tagged := taggedVersions(t, module); len(tagged) > 0 {
				require.Contains(t, tagged, latest, "module %s", module)
			} else {
				require.Equal(t, commit, commitOf(t, module, latest), "module %s", module)
			}
		}
	})
	t.Run("quickstart", func(t *testing.T) {
		t.Setenv("REDIS_URL", "") // use the in-process server
		out := run(t, t.TempDir(), "go", "run", library+"/examples/quickstart@"+commit, "-workers=2")
		require.Contains(t, out, "Redis")
	})
}

// resolve returns the version that the go command selects for a query, such as a commit.
func resolve(t *testing.T, module, query string) string {
	t.Helper()
	return run(t, t.TempDir(), "go", "list", "-m", "-f", "{{.Version}}", path.Join(library, module)+"@"+query)
}

// get builds a new module that imports only pkg, and returns its directory.
func get(t *testing.T, pkg, commit string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dir, "go", "mod", "init", "example.com/app")
	run(t, dir, "go", "get", pkg+"@"+commit)
	source := fmt.Appendf(nil, "package app\n\nimport _ %q\n", pkg)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "app.go"), source, 0o644))
	run(t, dir, "go", "build")
	run(t, dir, "go", "mod", "tidy") // also resolves the imports of pkg's tests
	return dir
}

// install installs a command and returns its path.
func install(t *testing.T, pkg, commit string) string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("GOBIN", dir)
	run(t, dir, "go", "install", "-ldflags=-s", pkg+"@"+commit)
	return filepath.Join(dir, path.Base(pkg))
}
