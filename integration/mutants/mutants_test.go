package mutants

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// library is the root of the library's module.
func library(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(dir, "lock.go"))
	return dir
}

// goTest runs go test on a package, in its module, and kills its process group on
// timeout. Building dominates, so the packages of both modules are compiled
// without optimization or debug information.
func goTest(t *testing.T, pkg string, args ...string) (output string, passed bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // includes the build
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", "test", "-vet=off", "-count=1", "-timeout=60s",
		"-gcflags=github.com/lock/lock/...=-N -l -dwarf=false", "-ldflags=-s -w")
	cmd.Dir = library(t)
	if rest, ok := strings.CutPrefix(pkg, "./integration/"); ok {
		cmd.Dir, pkg = filepath.Join(cmd.Dir, "integration"), "./"+rest
	}
	cmd.Args = append(append(cmd.Args, args...), pkg)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 5 * time.Second
	out, err := cmd.CombinedOutput()
	require.NoError(t, ctx.Err(), "killed")
	if err != nil {
		var exit *exec.ExitError
		require.ErrorAs(t, err, &exit)
	}
	return string(out), err == nil
}

// pattern returns the -run pattern that matches only m.Run.
func (m *Mutant) pattern() string {
	var parts []string
	for part := range strings.SplitSeq(m.Run, "/") {
		parts = append(parts, "^"+regexp.QuoteMeta(part)+"$")
	}
	return strings.Join(parts, "/")
}

// files returns the contents of the mutated files, by path.
func (m *Mutant) files(t *testing.T) map[string]string {
	t.Helper()
	dir, files := library(t), map[string]string{}
	for _, e := range m.All() {
		path := filepath.Join(dir, e.File)
		text, ok := files[path]
		if !ok {
			b, err := os.ReadFile(path)
			require.NoError(t, err)
			text = string(b)
		}
		require.Equal(t, 1, strings.Count(text, e.Old), "in %s, of: %s", e.File, e.Old)
		require.NotEqual(t, e.Old, e.New)
		files[path] = strings.Replace(text, e.Old, e.New, 1)
	}
	return files
}

// overlay writes files to a temporary directory and returns the argument for
// -overlay. An overlay also applies to files that go:embed reads.
func overlay(t *testing.T, files map[string]string) string {
	t.Helper()
	tmp, replace := t.TempDir(), map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(tmp, strconv.Itoa(len(replace))+"_"+filepath.Base(path))
		require.NoError(t, os.WriteFile(replace[path], []byte(text), 0o600))
	}
	list, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	name := filepath.Join(tmp, "overlay.json")
	require.NoError(t, os.WriteFile(name, list, 0o600))
	return name
}

var (
	failedTest = regexp.MustCompile(`(?m)^\s*--- FAIL: (\S+) \((\S+)\)`)
	noise      = regexp.MustCompile(`(?m)^(\s*(---|===|Error|panic)|FAIL|ok|.*\.go:\d+:).*$`)
)

// brief extracts the failures from output, which may hold thousands of stacks.
func brief(output string) string {
	lines := noise.FindAllString(output, 20)
	if len(lines) == 0 {
		return output[:min(len(output), 2000)]
	}
	return strings.Join(lines, "\n")
}

// TestEveryEditFits checks that each mutant is valid Go or Lua.
func TestEveryEditFits(t *testing.T) {
	packages := list(t)
	for _, m := range selected(t) {
		t.Run(m.Name, func(t *testing.T) {
			files := m.files(t)
			for path, text := range files {
				if filepath.Ext(path) == ".lua" {
					checkLua(t, path, text)
					continue
				}
				require.NoError(t, packages.check(filepath.Dir(path), files))
			}
		})
	}
}

func TestEveryMutantIsCaught(t *testing.T) {
	for _, m := range selected(t) {
		t.Run(m.Name, func(t *testing.T) {
			t.Parallel()
			start := time.Now()
			files := pruneTests(t, m.Package, m.testFunc())
			maps.Copy(files, m.files(t))
			output, passed := goTest(t, m.Package, "-failfast", "-overlay", overlay(t, files), "-run", m.pattern())
			require.NotContains(t, output, "[build failed]", brief(output))
			require.NotContains(t, output, "[setup failed]", brief(output))
			require.NotContains(t, output, "no tests to run")
			require.False(t, passed, "%s does not notice", m.Run)
			require.NotContains(t, output, "test timed out", brief(output))
			require.Contains(t, output, m.Says, brief(output))
			failed := failedTest.FindStringSubmatch(output)
			require.NotNil(t, failed, "no test has failed: %s", brief(output))
			require.Equal(t, m.testFunc(), strings.Split(failed[1], "/")[0])
			t.Logf("caught by %s of %s, which took %s; with building %.1fs",
				m.Run, m.Package, failed[2], time.Since(start).Seconds())
		})
	}
}

// A failure on a mutant counts only if the test passes on the original source.
func TestMutantTestsPassOnOriginal(t *testing.T) {
	patterns, keep := map[string]map[string]string{}, map[string][]string{}
	for _, m := range selected(t) {
		if patterns[m.Package] == nil {
			patterns[m.Package] = map[string]string{}
		}
		patterns[m.Package][m.pattern()] = m.Run
		keep[m.Package] = append(keep[m.Package], m.testFunc())
	}
	for pkg, tests := range patterns {
		output, passed := goTest(t, pkg, "-v", "-overlay", overlay(t, pruneTests(t, pkg, keep[pkg]...)),
			"-run", strings.Join(slices.Sorted(maps.Keys(tests)), "|"))
		if !assert.True(t, passed, brief(output)) {
			continue
		}
		for _, name := range tests {
			if !strings.Contains(output, "--- PASS: "+name+" (") {
				t.Errorf("%s skips or has no test %s", pkg, name)
			}
		}
	}
}
