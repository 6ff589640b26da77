package lockcheck

import (
	"go/ast"
	"go/constant"
	"go/types"
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
	"golang.org/x/tools/go/ast/inspector"
)

var reentryAnalyzer = &analysis.Analyzer{
	Name: "lockreentry",
	Doc: `report critical sections that acquire their own lock again

Locks are not reentrant. The inner call would deadlock, so it returns
ErrReentrant.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer},
	Run:      checkReentry,
}

// takesName lists the library's functions whose second argument is the lock's
// name.
var takesName = map[string]bool{
	"lock.Do": true, "lock.TryDo": true,
	"Locker.Do": true, "Locker.TryDo": true, "Locker.Once": true, "Locker.TryOnce": true,
	"Locker.Acquire": true, "Locker.TryAcquire": true,
}

func checkReentry(pass *analysis.Pass) (any, error) {
	for c, outer := range all[*ast.CallExpr](pass) {
		fn := underLock(pass.TypesInfo, outer)
		if fn == nil || !takesName[called(pass.TypesInfo, outer)] || expectsReentry(pass.TypesInfo, c) {
			continue
		}
		holders := contextsOf(pass.TypesInfo, fn)
		for c := range c.Preorder((*ast.CallExpr)(nil)) {
			inner := c.Node().(*ast.CallExpr)
			if inner != outer && takesName[called(pass.TypesInfo, inner)] && isSameLock(pass.TypesInfo, outer, inner) &&
				mentions(pass.TypesInfo, inner.Args[0], holders...) {
				pass.ReportRangef(inner, "this call returns ErrReentrant because line %d holds %s already: "+
					"acquire the lock once and pass its context down",
					pass.Fset.Position(outer.Pos()).Line, types.ExprString(outer.Args[1]))
			}
		}
	}
	return nil, nil
}

// expectsReentry reports whether the enclosing function declaration mentions
// ErrReentrant, and so demonstrates or tests that error.
func expectsReentry(info *types.Info, c inspector.Cursor) bool {
	for decl := range c.Enclosing((*ast.FuncDecl)(nil)) {
		for id := range decl.Preorder((*ast.Ident)(nil)) {
			v, ok := info.Uses[id.Node().(*ast.Ident)].(*types.Var)
			if ok && v.Name() == "ErrReentrant" && v.Pkg().Path() == library {
				return true
			}
		}
	}
	return false
}

// isSameLock reports whether two calls lock the same constant name with the
// same Locker.
func isSameLock(info *types.Info, a, b *ast.CallExpr) bool {
	if len(a.Args) < 2 || len(b.Args) < 2 { // the arguments are the results of another call
		return false
	}
	x, y := info.Types[a.Args[1]].Value, info.Types[b.Args[1]].Value
	return x != nil && y != nil && constant.StringVal(x) == constant.StringVal(y) &&
		isSame(info, receiver(a), receiver(b))
}

// receiver returns the qualifier of the called function: a Locker or the
// package.
func receiver(call *ast.CallExpr) ast.Expr {
	if sel, ok := ast.Unparen(call.Fun).(*ast.SelectorExpr); ok {
		return sel.X
	}
	return nil
}

// isSame reports whether x and y are the same variable, or the same field of
// the same variable.
func isSame(info *types.Info, x, y ast.Expr) bool {
	switch x := x.(type) {
	case *ast.Ident:
		y, ok := y.(*ast.Ident)
		return ok && info.Uses[x] == info.Uses[y]
	case *ast.SelectorExpr:
		y, ok := y.(*ast.SelectorExpr)
		return ok && info.Uses[x.Sel] == info.Uses[y.Sel] && isSame(info, x.X, y.X)
	}
	return false
}

// contextsOf returns the variables that hold fn's context or one derived from
// it. These identify the holder.
func contextsOf(info *types.Info, fn *ast.FuncLit) []*types.Var {
	holders := []*types.Var{parameter(info, fn)}
	ast.Inspect(fn.Body, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			holders = afterAssignment(info, n, holders)
		case *ast.CallExpr:
			if inner := underLock(info, n); inner != nil && len(n.Args) > 1 && mentions(info, n.Args[0], holders...) {
				holders = append(holders, parameter(info, inner))
			}
		}
		return true
	})
	return holders
}

// afterAssignment returns holders as updated by stmt.
func afterAssignment(info *types.Info, stmt *ast.AssignStmt, holders []*types.Var) []*types.Var {
	inherits := slices.ContainsFunc(stmt.Rhs, func(e ast.Expr) bool { return mentions(info, e, holders...) })
	for _, e := range stmt.Lhs {
		v := variable(info, e)
		if v == nil || !isContext(v.Type()) {
			continue
		}
		holders = slices.DeleteFunc(holders, func(h *types.Var) bool { return h == v })
		if inherits {
			holders = append(holders, v)
		}
	}
	return holders
}
