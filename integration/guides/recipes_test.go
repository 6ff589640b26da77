package guides

import (
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const recipesPage = "docs/recipes.md"

func TestRecipesLinkToEveryProgram(t *testing.T) {
	programs, err := fs.Glob(repository, "examples/*")
	require.NoError(t, err)
	require.NotEmpty(t, programs)
	var linked []string
	for _, target := range captures(link, readFiles(t, ".md")[recipesPage]) {
		linked = append(linked, strings.TrimSuffix(path.Join("docs", target), "/README.md"))
	}
	assert.Subset(t, linked, programs)
}

// A named example of a package is a recipe, and needs a link of its own. For the examples of
// single calls, a link to the package's list is enough.
func TestRecipesLinkToEveryExample(t *testing.T) {
	var dirs []string
	for name, text := range readFiles(t, ".go") {
		if strings.HasSuffix(name, "_test.go") && strings.Contains(text, "\nfunc Example") {
			dirs = append(dirs, path.Dir(name))
		}
	}
	require.NotEmpty(t, dirs)
	slices.Sort(dirs)
	linked := captures(referenceLink, readFiles(t, ".md")[recipesPage])
	for _, dir := range slices.Compact(dirs) {
		page := strings.TrimSuffix("/"+dir, "/.") + "#"
		for _, anchor := range readAnchors(t, dir) {
			switch {
			case strings.HasPrefix(anchor, "example-package-"):
				assert.Contains(t, linked, page+anchor)
			case isExample(anchor):
				assert.Contains(t, linked, page+"pkg-examples")
			}
		}
	}
}
