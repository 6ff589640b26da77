package lockcheck

import (
	"go/ast"
	"go/types"
	"iter"
	"path"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
	"golang.org/x/tools/go/ast/inspector"
	"golang.org/x/tools/go/types/typeutil"
)

// library is the import path of the checked library.
const library = "github.com/lock/lock"

// runsFunction lists the library's functions that call their last argument
// under a lock.
var runsFunction = map[string]bool{
	"lock.Do": true, "lock.TryDo": true,
	"Locker.Do": true, "Locker.TryDo": true, "Locker.DoAll": true, "Locker.Once": true, "Locker.TryOnce": true,
	"Lock.Do":    true,
	"leader.Run": true,
}

// called returns the name of the library function that call invokes, such as
// "Locker.Do" or "leader.Run". It returns "" for any other call.
func called(info *types.Info, call *ast.CallExpr) string {
	f := typeutil.StaticCallee(info, call)
	if f == nil || f.Pkg() == nil || f.Pkg().Path() != library && f.Pkg().Path() != library+"/leader" {
		return ""
	}
	if recv := f.Signature().Recv(); recv != nil {
		return named(recv.Type()).Name() + "." + f.Name()
	}
	return path.Base(f.Pkg().Path()) + "." + f.Name()
}

// underLock returns the function literal that call runs under a lock, or nil.
func underLock(info *types.Info, call *ast.CallExpr) *ast.FuncLit {
	if !runsFunction[called(info, call)] {
		return nil
	}
	fn, _ := ast.Unparen(call.Args[len(call.Args)-1]).(*ast.FuncLit)
	return fn
}

// named returns the declared name of t, or of the type that t points to. It
// returns nil for an unnamed type.
func named(t types.Type) *types.TypeName {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		t = p.Elem()
	}
	if n, ok := types.Unalias(t).(*types.Named); ok {
		return n.Obj()
	}
	return nil
}

// isOf reports whether t, or the type that t points to, is declared in pkg
// under one of the names.
func isOf(t types.Type, pkg string, names ...string) bool {
	n := named(t)
	return n != nil && n.Pkg() != nil && n.Pkg().Path() == pkg && slices.Contains(names, n.Name())
}

// all yields the package's nodes of type N, each with its cursor.
func all[N ast.Node](pass *analysis.Pass) iter.Seq2[inspector.Cursor, N] {
	return func(yield func(inspector.Cursor, N) bool) {
		var kind N
		for c := range pass.ResultOf[inspect.Analyzer].(*inspector.Inspector).Root().Preorder(kind) {
			if !yield(c, c.Node().(N)) {
				return
			}
		}
	}
}

// isTest reports whether a node is in a _test.go file or a file that imports
// testing. Tests misuse locks on purpose, for example to simulate a crash.
func isTest(pass *analysis.Pass, c inspector.Cursor) bool {
	for file := range c.Enclosing((*ast.File)(nil)) {
		file := file.Node().(*ast.File)
		return strings.HasSuffix(pass.Fset.File(file.FileStart).Name(), "_test.go") ||
			slices.ContainsFunc(file.Imports, func(s *ast.ImportSpec) bool { return s.Path.Value == `"testing"` })
	}
	return false
}
