package report

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReplaceBlockKeepsSurroundingText(t *testing.T) {
	const before, after = "Intro\n<!--a-->", "<!--/a-->\nProse\n<!--b-->other<!--/b-->\n"
	path := write(t, before+"old"+after)
	var s Section
	s.Table("Caption:", "Library", "Time").Add("lock", "1ms")
	const table = "\n\nCaption:\n\n| Library | Time |\n|---|---|\n| lock | 1ms |\n\n"
	for range 2 {
		require.NoError(t, ReplaceBlock(path, "a", s.Markdown()))
		require.Equal(t, before+table+after, read(t, path))
	}
}

func TestReplaceBlockRejectsMissingMarkers(t *testing.T) {
	for _, text := range []string{"prose", "<!--a-->prose", "<!--/a-->prose<!--a-->"} {
		path := write(t, text)
		require.Error(t, CheckBlocks(path, []string{"a"}))
		require.Error(t, ReplaceBlock(path, "a", "new"))
		require.Equal(t, text, read(t, path))
	}
}

func TestSVGNamesEachSeriesOnce(t *testing.T) {
	panel := Panel{"title", []Series{{"a < b", []Point{{0, 0}, {25, 1}}}}}
	for _, latency := range []bool{false, true} {
		svg, err := (&Chart{Latency: latency, Mark: 0.1, Panels: []Panel{panel, panel}}).SVG()
		require.NoError(t, err)
		require.NoError(t, xml.Unmarshal(svg, new(struct{})))
		require.Equal(t, 1, strings.Count(string(svg), "a &lt; b"))
	}
}

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "page.md")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}
