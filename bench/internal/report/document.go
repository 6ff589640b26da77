package report

import (
	"fmt"
	"os"
	"strings"
)

// CheckBlocks returns an error unless the file has all the named blocks.
func CheckBlocks(path string, names []string) error {
	for _, name := range names {
		if _, _, err := cutBlock(path, name); err != nil {
			return err
		}
	}
	return nil
}

// BlocksIn returns the names for which the file has a block. It fails if there is
// none, or if a block lacks one of its markers.
func BlocksIn(path string, names []string) ([]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var found []string
	for _, name := range names {
		if start, end := markers(name); strings.Contains(string(text), start) || strings.Contains(string(text), end) {
			found = append(found, name)
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no block", path)
	}
	return found, CheckBlocks(path, found)
}

func markers(name string) (start, end string) { return "<!--" + name + "-->", "<!--/" + name + "-->" }

// ReplaceBlock replaces the text between <!--name--> and <!--/name--> in a
// Markdown file.
func ReplaceBlock(path, name, text string) error {
	before, after, err := cutBlock(path, name)
	if err != nil {
		return err
	}
	return os.WriteFile(path, []byte(before+"\n\n"+strings.TrimSpace(text)+"\n\n"+after), 0o644)
}

// cutBlock returns the text on either side of a block, including its markers.
func cutBlock(path, name string) (before, after string, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", "", err
	}
	start, end := markers(name)
	before, rest, _ := strings.Cut(string(text), start)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return "", "", fmt.Errorf("%s has no block from %s to %s", path, start, end)
	}
	return before + start, end + after, nil
}
