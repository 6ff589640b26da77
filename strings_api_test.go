package lock_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

// addonCalls continues stringCalls for the modules that this one cannot import. Each
// call is in the strings_test.go of its directory.
var addonCalls = map[string]string{
	"lockcron.Campaign":          "lockcron",
	"lockotel.WithGroup":         "lockotel",
	"lockotel.Telemetry.Observe": "lockotel",
	"lockprom.WithGroup":         "lockprom",
	"lockprom.Metrics.Observe":   "lockprom",
	"sqlfence.Accounts.Row":      "examples/sqlfence",
	"sqlfence.Accounts.Read":     "examples/sqlfence",
	"sqlfence.Accounts.Write":    "examples/sqlfence",
	"sqlfence.Accounts.Put":      "examples/sqlfence",
	"sqlfence.Accounts.Recover":  "examples/sqlfence",
}

// storeMethods get their strings from a Locker, which has copied them: see driver.Store.
var storeMethods = []string{
	"locktest.Memory.Acquire", "locktest.Memory.Attend", "locktest.Memory.Break", "locktest.Memory.CheckDurability",
	"locktest.Memory.Inspect", "locktest.Memory.Keys", "locktest.Memory.Listen", "locktest.Memory.RaiseFence",
	"locktest.Memory.Release", "locktest.Memory.Renew",
}

// stringless are the types of parameters from which the library has nothing to copy.
// Any other type counts as a string, so that a new one cannot go unnoticed.
var stringless = strings.Fields(`
	bool int int64 error time.Duration context.Context Fence lock.Fence
	*Locker *lock.Locker *lock.Lock Store Backend ...Option ...lock.Option
	redis.UniversalClient *slog.Logger *sql.DB *testing.T testing.TB
	metric.MeterProvider trace.TracerProvider
`)

func takesString(fields *ast.FieldList) bool {
	return fields != nil && slices.ContainsFunc(fields.List, func(field *ast.Field) bool {
		switch typ := field.Type.(type) {
		case *ast.FuncType:
			return takesString(typ.Results)
		case *ast.ChanType:
			return typ.Dir != ast.SEND
		}
		return !slices.Contains(stringless, types.ExprString(field.Type))
	})
}

// exportedStringCalls returns the names of the calls in a file that belong in stringCalls.
func exportedStringCalls(file *ast.File) (names []string) {
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || file.Name.Name == "main" || !f.Name.IsExported() || !takesString(f.Type.Params) {
			continue
		}
		name := f.Name.Name
		if f.Recv != nil {
			name = strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*") + "." + name
		}
		if token.IsExported(name) {
			names = append(names, file.Name.Name+"."+name)
		}
	}
	return names
}

func TestStringCallsAreComplete(t *testing.T) {
	var exported []string
	require.NoError(t, filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains([]string{".git", "bench", "integration", "internal", "testdata"}, entry.Name()):
			if entry.IsDir() {
				return fs.SkipDir
			}
		case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
			file := testenv.Must(parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution))
			exported = append(exported, exportedStringCalls(file)...)
		}
		return nil
	}))
	listed := slices.AppendSeq(slices.Clone(storeMethods), maps.Keys(stringCalls))
	for call, dir := range addonCalls {
		if _, err := os.Stat(dir); err != nil {
			continue // the module's zip file lacks the other modules
		}
		test := string(testenv.Must(os.ReadFile(filepath.Join(dir, "strings_test.go"))))
		require.Contains(t, test, filepath.Ext(call)+"(", "%s has no test", call)
		listed = append(listed, call)
	}
	require.ElementsMatch(t, listed, exported, "add a row to stringCalls for each call that is only in list B")
}
