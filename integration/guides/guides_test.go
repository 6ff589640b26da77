// Package guides tests the documentation: its Go code runs, its links resolve,
// and the names that it mentions exist.
package guides

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// packages are those that fragments may use, by name.
var packages = map[string]string{
	"cmp":       "cmp",
	"context":   "context",
	"debug":     "runtime/debug",
	"errors":    "errors",
	"exec":      "os/exec",
	"fmt":       "fmt",
	"http":      "net/http",
	"log":       "log",
	"math":      "math",
	"net":       "net",
	"os":        "os",
	"signal":    "os/signal",
	"slog":      "log/slog",
	"sql":       "database/sql",
	"strconv":   "strconv",
	"synctest":  "testing/synctest",
	"syscall":   "syscall",
	"testing":   "testing",
	"time":      "time",
	"miniredis": "github.com/alicebob/miniredis/v2",
	"redis":     "github.com/redis/go-redis/v9",
	"lock":      "github.com/lock/lock",
	"leader":    "github.com/lock/lock/leader",
	"locktest":  "github.com/lock/lock/locktest",
	"redlock":   "github.com/lock/lock/redlock",
	"rwlock":    "github.com/lock/lock/rwlock",
	"semaphore": "github.com/lock/lock/semaphore",

	"gocron":     "github.com/go-co-op/gocron/v2",
	"lockcron":   "github.com/lock/lock/lockcron",
	"lockotel":   "github.com/lock/lock/lockotel",
	"lockprom":   "github.com/lock/lock/lockprom",
	"prometheus": "github.com/prometheus/client_golang/prometheus",
	"promhttp":   "github.com/prometheus/client_golang/prometheus/promhttp",

	"gorm":       "gorm.io/gorm",
	"pgx":        "github.com/jackc/pgx/v5",
	"pgxpool":    "github.com/jackc/pgx/v5/pgxpool",
	"sqlservice": "github.com/lock/lock/integration/guides/sqlservice",
}

func TestMain(m *testing.M) { os.Exit(redistest.Main(m)) }

var blocks = regexp.MustCompile("(?ms)^```go\n(.*?)^```")

// block is one piece of code of a guide.
type block struct{ guide, code string }

// guidesWithCode must each have a block, so that code cannot move out of the tests' reach unnoticed.
var guidesWithCode = []string{
	"README.md", "docs/command.md", "docs/fencing.md", "docs/jobs.md", "docs/kinds.md", "docs/migration.md",
	"docs/monitoring.md", "docs/production.md", "docs/recipes.md", "docs/replication.md", "docs/usage.md",
	"examples/transfer/README.md",
}

func read(t *testing.T) (all []block) {
	t.Helper()
	guides, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	for _, guide := range append(guides, "../../README.md", "../../examples/transfer/README.md") {
		text, err := os.ReadFile(guide)
		require.NoError(t, err)
		for _, found := range blocks.FindAllSubmatch(text, -1) {
			all = append(all, block{strings.TrimPrefix(guide, "../../"), string(found[1])})
		}
	}
	for _, guide := range guidesWithCode {
		found := slices.ContainsFunc(all, func(b block) bool { return b.guide == guide })
		require.True(t, found, "%s has no code", guide)
	}
	return all
}

// isSetting reports whether the block creates a client or the strict Locker for production.
// The code for Redlock shares their page, but needs no special servers.
func (b block) isSetting() bool {
	return slices.Contains(settingPages, b.guide) && !strings.Contains(b.code, "redlock.")
}

// fragmentTest makes a test of statements, and lets other tests call them: see testdata/frame.go.
const fragmentTest = `func TestFragment%[1]d(t *testing.T) { run(t, fragment%[1]d) }
func init() { fragments[%[2]q] = fragment%[1]d }
func fragment%[1]d(ctx context.Context, locker *lock.Locker, job func(context.Context) error) error { {
%[3]s
return err } }`

// source returns the name and text of a Go file for the block. A program stays
// as it is, declarations get their imports, and statements become a test.
func (b block) source(t *testing.T, i int) (name, text string) {
	t.Helper()
	if strings.HasPrefix(b.code, "package ") {
		return fmt.Sprintf("program%d/main.go", i), b.code
	}
	code := b.code
	if _, err := parser.ParseFile(token.NewFileSet(), "", "package guides\n"+code, 0); err != nil {
		code = fmt.Sprintf(fragmentTest, i, b.code, complete(t, code))
	}
	file, err := parser.ParseFile(token.NewFileSet(), "", "package guides\n"+code, parser.SkipObjectResolution)
	require.NoError(t, err, "%s:\n%s", b.guide, b.code)
	used := map[string]bool{}
	ast.Inspect(file, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok {
			if x, ok := s.X.(*ast.Ident); ok && packages[x.Name] != "" {
				used[x.Name] = true
			}
		}
		return true
	})
	var out bytes.Buffer
	out.WriteString("package guides\n")
	for _, p := range slices.Sorted(maps.Keys(used)) {
		fmt.Fprintf(&out, "import %q\n", packages[p])
	}
	out.WriteString(code)
	return fmt.Sprintf("fragment%d_test.go", i), out.String()
}

// complete declares err, unless the fragment does, and uses all variables that the fragment only shows.
func complete(t *testing.T, code string) string {
	t.Helper()
	text := "package p\nfunc f() {\n" + code + "\n}"
	file, err := parser.ParseFile(token.NewFileSet(), "", text, parser.SkipObjectResolution)
	require.NoError(t, err, code)
	var names []string
	before := "var err error\n"
	for _, s := range file.Decls[0].(*ast.FuncDecl).Body.List {
		if a, ok := s.(*ast.AssignStmt); ok && a.Tok == token.DEFINE {
			for _, x := range a.Lhs {
				switch name := x.(*ast.Ident).Name; name {
				case "_":
				case "err":
					before = ""
				default:
					names = append(names, "_ = "+name)
				}
			}
		}
	}
	return before + code + strings.Join(names, "\n")
}

// moduleFiles returns the go.mod and go.sum for the manual's code. They are
// those of this module plus the add-ons, which only the manual imports.
func moduleFiles(t *testing.T) (mod, sum string) {
	t.Helper()
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	mods, sums := readFiles(t, ".mod"), readFiles(t, ".sum")
	mod = strings.ReplaceAll(mods["integration/go.mod"], "=> ../", fmt.Sprintf("=> %q", root))
	sum = sums["integration/go.sum"]
	for _, addon := range []string{"lockcron", "lockotel", "lockprom"} {
		mod += fmt.Sprintf("require %s v0.0.0\n", packages[addon])
		mod += fmt.Sprintf("replace %s => %q\n", packages[addon], filepath.Join(root, addon))
		sum += sums[addon+"/go.sum"]
	}
	return mod, sum
}

// module is a temporary Go module for the manual's code.
type module struct {
	t   *testing.T
	dir string
}

// newModule returns a module that has the given files of testdata as test files.
func newModule(t *testing.T, files ...string) module {
	t.Helper()
	m := module{t, t.TempDir()}
	mod, sum := moduleFiles(t)
	m.write("go.mod", mod)
	m.write("go.sum", sum)
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join("testdata", name))
		require.NoError(t, err)
		m.write(strings.TrimSuffix(name, ".go")+"_test.go", string(text))
	}
	return m
}

func (m module) write(name, text string) {
	m.t.Helper()
	require.NoError(m.t, os.MkdirAll(filepath.Dir(filepath.Join(m.dir, name)), 0o700))
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
}

func (m module) goCommand(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(m.t.Context(), "go", args...)
	cmd.Dir, cmd.Env = m.dir, append(os.Environ(), "GOFLAGS=-mod=mod "+os.Getenv("GOFLAGS"))
	return cmd
}

func TestDocumentedCodeRuns(t *testing.T) {
	t.Run("server", func(t *testing.T) {
		runDocumentedCode(t, redistest.Start(t, redistest.Redis7), false, "jobs.go", "daily.go") // these use no server
	})
	t.Run("cluster", func(t *testing.T) { // one shard, because some blocks create a client for one server
		runDocumentedCode(t, redistest.StartCluster(t, redistest.Redis7, 1).Servers[0], true)
	})
}

func runDocumentedCode(t *testing.T, server *redistest.Server, cluster bool, moreFiles ...string) {
	m := newModule(t, append(moreFiles, "frame.go", "functions.go", "child.go")...)
	guideOf := map[string]string{}
	for i, b := range read(t) {
		if b.isSetting() { // TestProductionSettings has the servers for it
			continue
		}
		name, text := b.source(t, i)
		guideOf[name] = b.guide
		formatted, err := format.Source([]byte(text))
		require.NoError(t, err)
		m.write(name, strings.ReplaceAll(string(formatted), "127.0.0.1:6379", server.Addr()))
	}
	require.Greater(t, len(guideOf), 5)
	runGo := func(args ...string) {
		t.Helper()
		cmd := m.goCommand(args...)
		cmd.Env = append(cmd.Env, "GUIDES_REDIS="+server.Addr(), fmt.Sprint("GUIDES_CLUSTER=", cluster))
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s\n%v", out, guideOf)
	}
	runGo("test", "./...")
	for name := range guideOf {
		if strings.HasPrefix(name, "program") {
			runGo("run", "./"+filepath.Dir(name))
		}
	}
}
