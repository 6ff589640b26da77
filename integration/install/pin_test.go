package install

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/releases"
)

const (
	library  = "github.com/lock/lock"
	repoRoot = "../.."
)

// addons are the directories of the modules that require the library.
var addons = []string{"lockcron", "lockotel", "lockprom", "examples/sqlfence"}

// run runs a command in dir, requires it to succeed, and returns its output.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(cmd.Environ(), "GOWORK=off", "TZ=UTC")
	out, err := cmd.Output()
	require.NoError(t, err, "%s\n%s%s", cmd, out, &stderr)
	return strings.TrimSpace(string(out))
}

func requireHistory(t *testing.T) {
	t.Helper()
	out, err := exec.Command("git", "rev-parse", "--is-shallow-repository").Output()
	if err != nil || string(out) != "false\n" {
		redistest.Missing(t, "this checkout lacks history; run: git fetch --unshallow")
	}
}

// libraryVersion returns the version of the library that the module in dir uses.
func libraryVersion(t *testing.T, dir string) string {
	t.Helper()
	return run(t, dir, "go", "list", "-m", "-f", "{{.Version}}", library)
}

func TestAddonsPinLastReleaseOrLater(t *testing.T) {
	requireHistory(t)
	release, err := releases.Last(repoRoot)
	require.NoError(t, err)
	for _, addon := range addons {
		pin := commitOf(t, ".", libraryVersion(t, filepath.Join(repoRoot, addon)))
		require.Equal(t, "0", run(t, repoRoot, "git", "rev-list", "--count", pin+".."+release),
			"commits of release %s that the pin of %s lacks; see .ci/release", release, addon)
	}
}

func TestAddonsPinNoRetractedVersion(t *testing.T) {
	var mod struct{ Retract []struct{ Low, High string } }
	require.NoError(t, json.Unmarshal([]byte(run(t, repoRoot, "go", "mod", "edit", "-json")), &mod))
	require.NotEmpty(t, mod.Retract)
	for _, addon := range addons {
		pin := libraryVersion(t, filepath.Join(repoRoot, addon))
		for _, r := range mod.Retract { // pseudo-versions of one base sort like strings
			require.False(t, r.Low <= pin && pin <= r.High, "%s pins %s, which is retracted", addon, pin)
		}
	}
}

// Unlike TestInstall, this test checks the working tree, and reuses the
// dependencies that other tests have compiled.
func TestAddonsBuildAgainstPin(t *testing.T) {
	requireHistory(t)
	sources := cacheDir(t, "lock-pins")
	for _, addon := range addons {
		t.Run(addon, func(t *testing.T) {
			dir, temp := filepath.Join(repoRoot, addon), t.TempDir()
			commit := commitOf(t, ".", libraryVersion(t, dir))
			run(t, dir, "git", "merge-base", "--is-ancestor", commit, "HEAD")

			archive := filepath.Join(temp, "source.tar")
			run(t, repoRoot, "git", "archive", "--prefix="+commit+"/", "-o", archive, commit)
			run(t, sources, "tar", "-xf", archive)
			run(t, dir, "cp", "go.mod", "go.sum", temp)
			run(t, temp, "go", "mod", "edit", "-replace", library+"="+filepath.Join(sources, commit))
			// With -mod=mod, because the pinned commit may have a dependency that the working tree does not.
			run(t, dir, "go", "build", "-mod=mod", "-modfile="+filepath.Join(temp, "go.mod"), "./...")
		})
	}
}

// A user can upgrade the library without an add-on. The API check does not
// cover that, because add-ons also import internal packages.
func TestAddonsOfLastReleaseBuildAgainstWorkingTree(t *testing.T) {
	requireHistory(t)
	release, err := releases.Last(repoRoot)
	require.NoError(t, err)
	root, err := filepath.Abs(repoRoot)
	require.NoError(t, err)
	sources, archive := cacheDir(t, "lock-addons"), filepath.Join(t.TempDir(), "source.tar")
	run(t, repoRoot, "git", "archive", "--prefix="+release+"/", "-o", archive, release)
	run(t, sources, "tar", "-xf", archive)
	for _, addon := range addons {
		t.Run(addon, func(t *testing.T) {
			dir := filepath.Join(sources, release, addon)
			run(t, dir, "go", "mod", "edit", "-replace", library+"="+root)
			// With -mod=mod, because the working tree may need newer dependencies than the release.
			run(t, dir, "go", "build", "-mod=mod", "./...")
		})
	}
}
