package main_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const root = "../../.." // of the library

func TestTheCommandFindsAMistakeAndNoneInTheExamples(t *testing.T) {
	tool := filepath.Join(t.TempDir(), "lockcheck")
	if said, err := run(t, ".", "go", "build", "-o", tool, "."); err != nil {
		t.Fatalf("%v\n%s", err, said)
	}

	if said, err := run(t, root, tool, ".", "./examples/..."); err != nil || said != "" {
		t.Errorf("lockcheck reports the examples: %v\n%s", err, said)
	}
	for _, command := range [][]string{{tool, "./ttl"}, {"go", "vet", "-vettool=" + tool, "./ttl"}} {
		said, err := run(t, "../../testdata", command...)
		if err == nil || !strings.Contains(said, "ttl.go:14:16: a busy process can lose locks") {
			t.Errorf("%v does not report the short TTL: %v\n%s", command, err, said)
		}
	}
}

// run returns what a command prints, and an error if its exit code is not 0.
func run(t *testing.T, dir string, command ...string) (said string, err error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}
