package compat

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// The release's examples are unchanged. The modfile gives their directory
// another module path, so their imports of the library resolve to this tree.
func TestExamplesOfBasicRelease(t *testing.T) {
	source, modfile := extract(t, basicRelease), modfileFlag(t, repoRoot)

	root, err := filepath.Abs(repoRoot)
	require.NoError(t, err)
	require.Equal(t, root+"\n", run(t, source, "go", "list", modfile, "-f={{.Dir}}", modulePath))

	for _, example := range []struct{ name, dir, target string }{
		{"lock", ".", "example_test.go"},
		{"redlock", "redlock", "example_test.go"},
		{"sqlfence", "examples/sqlfence", "."},
	} {
		t.Run(example.name, func(t *testing.T) {
			dir := filepath.Join(source, example.dir)
			out := run(t, dir, "go", "test", modfile, "-vet=off", "-v", example.target)
			require.Contains(t, out, "--- PASS")
		})
	}

	t.Run("quickstart", func(t *testing.T) {
		server := redistest.Start(t, redistest.Redis7)
		for _, url := range []string{"", "redis://" + server.Addr()} { // empty: embedded server
			t.Setenv("REDIS_URL", url)
			out := run(t, source, "go", "run", modfile, "./examples/quickstart")
			require.Contains(t, out, "All of this held")
		}
	})
}
