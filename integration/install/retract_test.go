package install

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// An interval of versions, or of their times. Pseudo-versions of one base sort like strings.
type interval struct{ Low, High string }

func within(intervals []interval, s string) bool {
	return slices.ContainsFunc(intervals, func(i interval) bool { return i.Low <= s && s <= i.High })
}

// unsafeTimes returns the times of the versions that docs/upgrading.md tells users to leave.
func unsafeTimes(t *testing.T) (times []interval) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(repoRoot, "docs/upgrading.md"))
	require.NoError(t, err)
	versions := regexp.MustCompile(`[Vv]ersions (?:up|(\d{14})) to (\d{14})`)
	for _, match := range versions.FindAllStringSubmatch(string(page), -1) {
		times = append(times, interval{match[1], match[2]})
	}
	require.NotEmpty(t, times)
	return times
}

func TestRetractionsMatchManual(t *testing.T) {
	requireHistory(t)
	var mod struct{ Retract []interval }
	require.NoError(t, json.Unmarshal([]byte(run(t, repoRoot, "go", "mod", "edit", "-json")), &mod))
	unsafe := unsafeTimes(t)
	log := run(t, repoRoot, "git", "log", "--abbrev=12", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd-%h")
	for commit := range strings.FieldsSeq(log) {
		committed, _, _ := strings.Cut(commit, "-")
		assert.Equal(t, within(unsafe, committed), within(mod.Retract, "v0.0.0-"+commit), "is %s retracted?", commit)
	}
	for _, addon := range addons {
		assert.False(t, within(mod.Retract, libraryVersion(t, filepath.Join(repoRoot, addon))), "the pin of %s", addon)
	}
}
