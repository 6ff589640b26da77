package doctor

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

func TestFeaturesCoverScripts(t *testing.T) {
	var checked []string
	for _, f := range features("", false) {
		for _, command := range append(f.commands, f.fallback...) {
			checked = append(checked, strings.ToUpper(aclName(command)))
		}
	}
	call := regexp.MustCompile(`(?:call|try_read|probe)\(\s*'([A-Z]+)'(?:, '([A-Z]+)')?`)
	for _, dir := range []string{
		"lua", "lua/*", "semaphore/lua", "semaphore/lua/*", "rwlock/lua", "rwlock/lua/*",
	} {
		files := testenv.Must(filepath.Glob("../../../../" + dir + "/*.lua"))
		require.NotEmpty(t, files)
		for _, file := range files {
			for _, m := range call.FindAllStringSubmatch(string(testenv.Must(os.ReadFile(file))), -1) {
				assert.Contains(t, checked, strings.TrimSuffix(m[1]+"|"+m[2], "|"), file)
			}
		}
	}
}
