package lockcheck

import (
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/tools/go/analysis/analysistest"
)

// The testdata directory has correct and incorrect code for each rule. Its
// "want" comments give the expected diagnostics.
func TestAnalyzersMatchTestdata(t *testing.T) {
	download(t)
	for _, a := range Analyzers {
		t.Run(a.Name, func(t *testing.T) {
			analysistest.Run(t, analysistest.TestData(), a, "./"+strings.TrimPrefix(a.Name, "lock"), "./balance")
		})
	}
}

// download fetches the modules that testdata needs, which analysistest does
// not.
func download(t *testing.T) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "./...")
	cmd.Dir = analysistest.TestData()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
