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

func TestRunRegeneratesEveryBlockOfPages(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	block := regexp.MustCompile(`(?s)(<!--\w+-->).*?(<!--/\w+-->)`)
	outdate := func(text []byte) []byte { return block.ReplaceAll(text, []byte("${1}OUTDATED${2}")) }
	dir, published := t.TempDir(), []string{"release"}
	for _, path := range []string{"../docs/performance.md", "README.md"} {
		page, err := os.ReadFile(path)
		require.NoError(t, err)
		doc := filepath.Join(dir, filepath.Base(path))
		require.NoError(t, os.WriteFile(doc, outdate(page), 0o600))
		c, names, err := parse(tiny(), []string{"-doc", doc})
		require.NoError(t, err)
		published = append(published, names...)

		require.NoError(t, run(t.Context(), c, names))

		got, err := os.ReadFile(doc)
		require.NoError(t, err)
		require.NotContains(t, string(got), "OUTDATED")
		require.Equal(t, string(outdate(page)), string(outdate(got)), "the prose changed")
	}
	require.FileExists(t, filepath.Join(dir, "performance", "arrivals.svg"))
	require.FileExists(t, filepath.Join(dir, "performance", "overload.svg"))
	for _, s := range scenarios {
		require.Contains(t, published, s.name)
	}
}

func TestPageWithoutWholeBlocksIsRefused(t *testing.T) {
	const setup = "<!--setup--><!--/setup-->"
	doc := filepath.Join(t.TempDir(), "page.md")
	_, _, err := parse(tiny(), []string{"-doc", doc})
	require.ErrorIs(t, err, os.ErrNotExist)
	for _, page := range []string{"prose", setup + "<!--burst-->", setup + "<!--/burst-->"} {
		require.NoError(t, os.WriteFile(doc, []byte(page), 0o600))
		_, _, err = parse(tiny(), []string{"-doc", doc})
		require.ErrorContains(t, err, "has no block", page)
	}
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
