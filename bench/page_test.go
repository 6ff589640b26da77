package main

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRunRegeneratesEveryBlockOfPage(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	page, err := os.ReadFile("../docs/performance.md")
	require.NoError(t, err)
	block := regexp.MustCompile(`(?s)(<!--\w+-->).*?(<!--/\w+-->)`)
	outdate := func(text []byte) []byte { return block.ReplaceAll(text, []byte("${1}OUTDATED${2}")) }
	c, dir := tiny(), t.TempDir()
	c.doc = filepath.Join(dir, "performance.md")
	require.NoError(t, os.WriteFile(c.doc, outdate(page), 0o600))
	c, names, err := parse(c, []string{"-doc", c.doc})
	require.NoError(t, err)

	require.NoError(t, run(t.Context(), c, names))

	got, err := os.ReadFile(c.doc)
	require.NoError(t, err)
	require.NotContains(t, string(got), "OUTDATED")
	require.Equal(t, string(outdate(page)), string(outdate(got)), "the prose changed")
	require.FileExists(t, filepath.Join(dir, "performance", "arrivals.svg"))
	require.FileExists(t, filepath.Join(dir, "performance", "overload.svg"))
}

func TestReleaseIsComparedOutsideThePage(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	c, names, err := parse(tiny(), nil)
	require.NoError(t, err)
	require.Contains(t, names, "release")
	require.NoError(t, run(t.Context(), c, []string{"release"}))
}

func TestLongestWaitSpanningRunIsStarved(t *testing.T) {
	for wait, want := range map[time.Duration]string{
		900 * time.Millisecond: "900ms",
		990 * time.Millisecond: "starved",
		time.Hour:              "starved",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &session{acquire: func(ctx context.Context, _ string) (releaser, error) {
				select {
				case <-time.After(wait):
					return rueidisCancel(func() {}), nil
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}}
			result, err := contention{Goroutines: 1, Each: time.Second}.run(t.Context(), s)
			require.NoError(t, err)
			require.Equal(t, want, result.longestWait())
		})
	}
}
