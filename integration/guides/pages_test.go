package guides

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	repository = os.DirFS("../..")
	codeBlock  = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan   = regexp.MustCompile("`([^`]+)`")
)

// readFiles returns the text of the repository's files with the given
// extension, by path. It skips testdata and hidden directories.
func readFiles(t *testing.T, ext string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir() && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".")):
			return fs.SkipDir
		case path.Ext(name) != ext:
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		require.NotEmpty(t, text, name)
		files[name] = string(text)
		return err
	})
	require.NoError(t, err)
	require.NotEmpty(t, files)
	return files
}

// prose returns a Markdown page without its code blocks.
func prose(page string) string { return codeBlock.ReplaceAllString(page, "") }

// captures returns the first group of each match of re.
func captures(re *regexp.Regexp, text string) (all []string) {
	for _, match := range re.FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	return all
}
