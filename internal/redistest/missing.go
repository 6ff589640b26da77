package redistest

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Missing skips a test that cannot run on this machine, or fails it in CI,
// where nothing may be missing. why states what is missing and how to get it.
func Missing(tb testing.TB, why string) {
	tb.Helper()
	if os.Getenv("CI") == "true" {
		tb.Fatal(why)
	}
	tb.Skip(why)
}

// skipIfShort skips a test that needs a real server under -short, even in CI.
// The benchmark program starts servers too, and has no such flag.
func skipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Testing() && flag.Parsed() && testing.Short() {
		tb.Skip("needs a real server, which -short excludes")
	}
}

func missing(tb testing.TB, what, command string) {
	tb.Helper()
	Missing(tb, fmt.Sprintf("%s is missing; run: %s", what, command))
}

// Program returns the path of a program from the given Debian package.
func Program(tb testing.TB, name, debian string) string {
	tb.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		missing(tb, name, "apt-get install "+debian)
	}
	return path
}

// Fetched returns the path of a server that servers.sh installs.
func Fetched(tb testing.TB, name string) string {
	tb.Helper()
	skipIfShort(tb)
	path, err := filepath.EvalSymlinks(filepath.Join(cacheDir(), name))
	if err != nil {
		missing(tb, name, fetchCommand)
	}
	return path
}

// RedisPy returns the path of a Python that has redis-py. It is Debian's,
// because another on the PATH may lack the module.
func RedisPy(tb testing.TB) string {
	tb.Helper()
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import redis").Run() != nil {
		missing(tb, "python3-redis", fetchCommand)
	}
	return python
}

// WithoutRace skips a test that is meaningless under the race detector. CI also
// runs the tests without it.
func WithoutRace(tb testing.TB, why string) {
	tb.Helper()
	if Race {
		tb.Skip(why)
	}
}
