package lockcheck

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
	"golang.org/x/tools/go/ast/inspector"
	"golang.org/x/tools/go/types/typeutil"
)

var fenceAnalyzer = &analysis.Analyzer{
	Name: "lockfence",
	Doc: `report fences that are compared in Go before a write

A newer holder can write between the comparison and the write. The resource
must compare and write atomically.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer},
	Run:      checkFences,
}

func checkFences(pass *analysis.Pass) (any, error) {
	for c, e := range all[*ast.BinaryExpr](pass) {
		if !comparesFences(pass.TypesInfo, e) || isTest(pass, c) || isSynchronized(pass.TypesInfo, c) {
			continue
		}
		if write := writeAfter(pass.TypesInfo, c); write != nil {
			pass.ReportRangef(e, "a newer holder can write between this comparison and line %d: "+
				"compare and write atomically, with Fence.Set or UPDATE ... WHERE fence < ?",
				pass.Fset.Position(write.Pos()).Line)
		}
	}
	return nil, nil
}

// comparesFences reports whether e orders two fences. A comparison with a
// constant only checks that a fence is set.
func comparesFences(info *types.Info, e *ast.BinaryExpr) bool {
	return isOrder(e.Op) && !isConstant(info, e.X) && !isConstant(info, e.Y) &&
		(isFence(info, e.X) || isFence(info, e.Y))
}

// writeAfter returns the first work after a comparison, in the same function,
// that receives a fence. If there is none, the comparison may only explain an
// earlier decision of the resource.
func writeAfter(info *types.Info, comparison inspector.Cursor) *ast.CallExpr {
	for fn := range comparison.Enclosing((*ast.FuncDecl)(nil), (*ast.FuncLit)(nil)) {
		for c := range fn.Preorder((*ast.CallExpr)(nil)) {
			call := c.Node().(*ast.CallExpr)
			hasFence := slices.ContainsFunc(call.Args, func(e ast.Expr) bool { return isFence(info, e) })
			if hasFence && work(info, call) != nil && call.Pos() > comparison.Node().End() {
				return call
			}
		}
		break
	}
	return nil
}

func isOrder(op token.Token) bool {
	return op == token.LSS || op == token.LEQ || op == token.GTR || op == token.GEQ
}

func isConstant(info *types.Info, e ast.Expr) bool { return info.Types[e].Value != nil }

// isFence reports whether e is a lock.Fence or a conversion of one, such as
// int64(fence).
func isFence(info *types.Info, e ast.Expr) bool {
	e = ast.Unparen(e)
	if conversion, ok := e.(*ast.CallExpr); ok && info.Types[conversion.Fun].IsType() {
		return isFence(info, conversion.Args[0])
	}
	return isOf(info.TypeOf(e), library, "Fence")
}

// isSynchronized reports whether a node is in a function that uses sync or
// sync/atomic. Such a function may be the resource itself, which compares and
// writes under a mutex.
func isSynchronized(info *types.Info, c inspector.Cursor) bool {
	for fn := range c.Enclosing((*ast.FuncDecl)(nil), (*ast.FuncLit)(nil)) {
		for call := range fn.Preorder((*ast.CallExpr)(nil)) {
			f := typeutil.StaticCallee(info, call.Node().(*ast.CallExpr))
			if f != nil && f.Pkg() != nil && (f.Pkg().Path() == "sync" || f.Pkg().Path() == "sync/atomic") {
				return true
			}
		}
	}
	return false
}
