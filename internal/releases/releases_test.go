package releases_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/releases"
)

// repositoryWith returns the root of a repository with the given list.
func repositoryWith(t *testing.T, list string) string {
	t.Helper()
	root := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(root, ".ci"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(root, ".ci", "releases"), []byte(list), 0o644))
	return root
}

func TestReadKeepsOrder(t *testing.T) {
	root := repositoryWith(t, "bbbbbbb a note\nccccccc\r\naaaaaaa no newline")
	commits, err := releases.Read(root)
	require.NoError(t, err)
	require.Equal(t, []string{"bbbbbbb", "ccccccc", "aaaaaaa"}, commits)
	last, err := releases.Last(root)
	require.NoError(t, err)
	require.Equal(t, "aaaaaaa", last)
}

func TestReadRejectsMalformedList(t *testing.T) {
	for list, want := range map[string]string{
		"":                     "releases lists no release",
		"aaaaaaa\n\n":          `releases:2: "" does not begin with a commit hash`,
		"aaaaaa short\n":       `releases:1: "aaaaaa short" does not begin with a commit hash`,
		"aaaaaaa\nv1.0.0\n":    `releases:2: "v1.0.0" does not begin with a commit hash`,
		"aaaaaaa\naaaaaaa b\n": "releases:2: aaaaaaa is listed twice",
	} {
		_, err := releases.Read(repositoryWith(t, list))
		require.ErrorContains(t, err, want)
	}
}

func TestLastFailsWithoutList(t *testing.T) {
	_, err := releases.Last(t.TempDir())
	require.ErrorIs(t, err, fs.ErrNotExist)
}
