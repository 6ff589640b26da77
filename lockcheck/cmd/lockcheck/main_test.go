package main_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const root = "../../.." // of the library

func TestCommandReportsMistakeButNotExamples(t *testing.T) {
	tool := filepath.Join(t.TempDir(), "lockcheck")
	if output, err := run(t, ".", "go", "build", "-o", tool, "."); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}

	if output, err := run(t, root, tool, ".", "./examples/..."); err != nil || output != "" {
		t.Errorf("lockcheck reports the examples: %v\n%s", err, output)
	}
	for _, command := range [][]string{{tool, "./ttl"}, {"go", "vet", "-vettool=" + tool, "./ttl"}} {
		output, err := run(t, "../../testdata", command...)
		if err == nil || !strings.Contains(output, "ttl.go:15:16: a busy process can lose locks") {
			t.Errorf("%v does not report the short TTL: %v\n%s", command, err, output)
		}
		// The two drivers carry facts between packages in different ways.
		if !strings.Contains(output, "config.Bare has no unit") || strings.Contains(output, "config.Short") {
			t.Errorf("%v misjudges the constants of another package:\n%s", command, output)
		}
	}
}

// run returns what a command prints, and an error if its exit code is not 0.
func run(t *testing.T, dir string, command ...string) (output string, err error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}
