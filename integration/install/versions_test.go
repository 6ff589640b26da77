package install

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// pseudoVersion matches the version of a commit that has no tag, and captures the
// commit's time and hash. What precedes them depends on the last tag before the commit.
var pseudoVersion = regexp.MustCompile(`^v(?:0\.0\.0-|\d+\.\d+\.\d+-(?:.+\.)?0\.)(\d{14})-([0-9a-f]{12})$`)

// tagRef returns the Git reference for a version of the module in the given directory.
func tagRef(module, version string) string {
	if module == "." {
		return "refs/tags/" + version
	}
	return "refs/tags/" + module + "/" + version
}

// taggedVersions returns the versions of a module that are tagged in the history of HEAD.
func taggedVersions(t *testing.T, module string) []string {
	t.Helper()
	return strings.Fields(run(t, repoRoot, "git", "for-each-ref", "--merged=HEAD",
		"--format=%(refname:lstrip=-1)", tagRef(module, "v[0-9]*")))
}

// commitOf returns the full hash of the commit that a version of a module names.
func commitOf(t *testing.T, module, version string) string {
	t.Helper()
	if match := pseudoVersion.FindStringSubmatch(version); match != nil {
		committed, hash := match[1], match[2]
		want := run(t, repoRoot, "git", "show", "-s", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd", hash)
		require.Equal(t, want, committed, "the time in %s", version)
		return run(t, repoRoot, "git", "rev-parse", hash)
	}
	ref := tagRef(module, version)
	require.NoError(t, exec.Command("git", "show-ref", "--verify", ref).Run(),
		"this checkout lacks %s; if it is published, run: git fetch --tags", ref)
	return run(t, repoRoot, "git", "rev-parse", ref+"^{commit}")
}
