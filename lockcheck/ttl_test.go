package lockcheck

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/analysistest"
	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

func TestEveryFunctionThatTakesDurationIsChecked(t *testing.T) {
	download(t)
	reported := map[string]bool{}
	for _, result := range analysistest.Run(t, analysistest.TestData(), ttlAnalyzer, "./ttl") {
		for _, call := range all[*ast.CallExpr](result.Pass) {
			f, ok := typeutil.Callee(result.Pass.TypesInfo, call).(*types.Func)
			if ok && slices.ContainsFunc(result.Diagnostics, func(d analysis.Diagnostic) bool {
				return call.Pos() < d.Pos && d.Pos < call.End() && strings.Contains(d.Message, "has no unit")
			}) {
				reported[f.FullName()] = true
			}
		}
	}

	found := 0
	for _, f := range publicFunctions(t) {
		for i := range f.Signature().Params().Len() {
			if isDuration(parameterType(f.Signature(), i)) {
				found++
				if !reported[f.FullName()] {
					t.Errorf("no missing unit is reported for %s: call it in testdata/ttl/unit.go", f.FullName())
				}
			}
		}
	}
	if found == 0 {
		t.Error("found no function that takes a duration")
	}
}

// publicFunctions returns the functions and methods that users of the library
// can call.
func publicFunctions(t *testing.T) (functions []*types.Func) {
	t.Helper()
	config := &packages.Config{Mode: packages.NeedName | packages.NeedTypes, Dir: analysistest.TestData()}
	pkgs, err := packages.Load(config, library+"/...")
	if err != nil || packages.PrintErrors(pkgs) > 0 {
		t.Fatalf("cannot load the library: %v", err)
	}
	for _, pkg := range pkgs {
		if pkg.Name == "main" || strings.Contains(pkg.PkgPath, "/internal/") {
			continue
		}
		for _, name := range slices.DeleteFunc(pkg.Types.Scope().Names(), isUnexported) {
			switch object := pkg.Types.Scope().Lookup(name).(type) {
			case *types.Func:
				functions = append(functions, object)
			case *types.TypeName:
				for _, method := range typeutil.IntuitiveMethodSet(object.Type(), nil) {
					if method.Obj().Exported() {
						functions = append(functions, method.Obj().(*types.Func))
					}
				}
			}
		}
	}
	return functions
}

func isUnexported(name string) bool { return !ast.IsExported(name) }
