package releases_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/releases"
)

// repositoryWith returns the root of a repository whose .ci/releases has the given text.
func repositoryWith(t *testing.T, text string) string {
	t.Helper()
	root := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(root, ".ci"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(root, ".ci", "releases"), []byte(text), 0o644))
	return root
}

func TestLast(t *testing.T) {
	last, err := releases.Last(repositoryWith(t, "aaaaaaa\n"))
	require.NoError(t, err)
	require.Equal(t, "aaaaaaa", last)

	for _, text := range []string{"", "v1.0.0\n", "aaaaaaa a note\n", "aaaaaaa\nbbbbbbb\n"} {
		_, err := releases.Last(repositoryWith(t, text))
		require.ErrorContains(t, err, "must hold one commit hash")
	}
}
