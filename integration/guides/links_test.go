package guides

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	link        = regexp.MustCompile(`\]\(([^)\s:]+)\)`) // a colon would mean a URL: see reference_test.go
	pageMention = regexp.MustCompile(`\b(docs/[\w-]+\.md(?:#[\w-]+)?)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

// resolves reports whether a link in the file from leads to an existing file
// and heading. Anchors are derived from headings as on GitHub.
func resolves(from, target string) bool {
	relative, anchor, _ := strings.Cut(target, "#")
	file := from
	if relative != "" {
		file = path.Join(path.Dir(from), relative)
	}
	if anchor == "" {
		_, err := fs.Stat(repository, file)
		return err == nil
	}
	page, err := fs.ReadFile(repository, file)
	return err == nil && slices.ContainsFunc(captures(heading, prose(string(page))), func(h string) bool {
		return anchor == strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(h), ""), " ", "-")
	})
}

func TestLinksResolve(t *testing.T) {
	for name, page := range readFiles(t, ".md") {
		for _, target := range captures(link, codeSpan.ReplaceAllString(prose(page), "")) {
			if !resolves(name, target) {
				t.Errorf("%s: broken link to %s", name, target)
			}
		}
	}
}

func TestPagesNamedInSourceExist(t *testing.T) {
	for _, ext := range []string{".go", ".yml"} {
		for name, text := range readFiles(t, ext) {
			for _, target := range captures(pageMention, text) {
				if !resolves(".", target) {
					t.Errorf("%s: %s does not exist", name, target)
				}
			}
		}
	}
}
