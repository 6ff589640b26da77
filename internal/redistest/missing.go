package redistest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Missing ends a test that can't run on this machine: it is skipped. In CI nothing may be missing, so there it fails. why says what is missing,
// and how to get it.
func Missing(tb testing.TB, why string) {
	tb.Helper()
	if os.Getenv("CI") == "true" {
		tb.Fatal(why)
	}
	tb.Skip(why)
}

// skipIfShort skips a test that needs a real server under -short, even in CI.
func skipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("needs a real server, which -short excludes")
	}
}

func missing(tb testing.TB, what, command string) {
	tb.Helper()
	Missing(tb, fmt.Sprintf("%s is missing, to get it run: %s", what, command))
}

// Program returns the path of a program that a test needs, and that is in a package of Debian.
func Program(tb testing.TB, name, debian string) string {
	tb.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		missing(tb, name, "apt-get install "+debian)
	}
	return path
}

// Fetched returns the path of a program that servers.sh fetches.
func Fetched(tb testing.TB, name string) string {
	tb.Helper()
	skipIfShort(tb)
	path, err := filepath.EvalSymlinks(filepath.Join(cacheDir(), name))
	if err != nil {
		missing(tb, name, fetchCommand)
	}
	return path
}

// RedisPy returns a Python that has redis-py. It is Debian's, as another one on the PATH may not have it.
func RedisPy(tb testing.TB) string {
	tb.Helper()
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import redis").Run() != nil {
		missing(tb, "python3-redis", fetchCommand)
	}
	return python
}

// WithoutRace skips a test that is worth nothing with the race detector, and says why. The script .ci/run runs such tests without it, too.
func WithoutRace(tb testing.TB, why string) {
	tb.Helper()
	if Race {
		tb.Skip(why)
	}
}
