// Package releases reads .ci/releases, the list of releases that the checks compare
// this tree with. Each line has a commit, then a space and a note on what it added.
package releases

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var commitHash = regexp.MustCompile(`^[0-9a-f]{7,40}$`)

// Read returns the released commits of the repository at root, oldest first. Unless it
// fails, there is at least one.
func Read(root string) ([]string, error) {
	path := filepath.Join(root, ".ci", "releases")
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var commits []string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		commit, _, _ := strings.Cut(line, " ")
		switch {
		case !commitHash.MatchString(commit):
			return nil, fmt.Errorf("%s:%d: %q does not begin with a commit hash", path, len(commits)+1, line)
		case slices.Contains(commits, commit):
			return nil, fmt.Errorf("%s:%d: %s is listed twice", path, len(commits)+1, commit)
		}
		commits = append(commits, commit)
	}
	if len(commits) == 0 {
		return nil, fmt.Errorf("%s lists no release", path)
	}
	return commits, nil
}

// Last returns the commit of the last release of the repository at root.
func Last(root string) (string, error) {
	commits, err := Read(root)
	if err != nil {
		return "", err
	}
	return commits[len(commits)-1], nil
}
