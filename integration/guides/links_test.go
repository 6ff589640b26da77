package guides

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	link        = regexp.MustCompile(`\]\(([^)\s:]+)\)`) // a colon would mean a URL: see reference_test.go
	pageMention = regexp.MustCompile(`\b(docs/[\w-]+\.md(?:#[\w-]+)?)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)

	sectionMention = regexp.MustCompile(`"([^"]+)" in (?:docs/)?([\w-]+\.md)`)
	commentBreak   = regexp.MustCompile(`\n\s*(?://|#) +`)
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
	links := 0
	for name, page := range readFiles(t, ".md") {
		for _, target := range captures(link, codeSpan.ReplaceAllString(prose(page), "")) {
			if links++; !resolves(name, target) {
				t.Errorf("%s: broken link to %s", name, target)
			}
		}
	}
	require.Positive(t, links)
}

func TestPagesNamedInSourceExist(t *testing.T) {
	for _, ext := range []string{".go", ".yml", ".sh", ".lua"} {
		mentions := 0
		for name, text := range readFiles(t, ext) {
			for _, target := range captures(pageMention, text) {
				if mentions++; !resolves(".", target) {
					t.Errorf("%s: %s does not exist", name, target)
				}
			}
		}
		require.Positive(t, mentions, ext)
	}
}

// Messages and comments name a section by its heading in quotes, followed by the page.
func TestSectionsNamedInSourceExist(t *testing.T) {
	pages := readFiles(t, ".md")
	for _, ext := range []string{".go", ".sh"} {
		mentions := 0
		for name, text := range readFiles(t, ext) {
			for _, found := range sectionMention.FindAllStringSubmatch(commentBreak.ReplaceAllString(text, " "), -1) {
				mentions++
				assert.Contains(t, captures(heading, prose(pages["docs/"+found[2]])), found[1], name)
			}
		}
		require.Positive(t, mentions, ext)
	}
}
