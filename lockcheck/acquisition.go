package lockcheck

import (
	"go/ast"
	"go/token"
	"go/types"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/ctrlflow"
	"golang.org/x/tools/go/ast/inspector"
	"golang.org/x/tools/go/cfg"
)

// acquires lists the library's functions that return locks and an error.
var acquires = map[string]bool{
	"Locker.Acquire": true, "Locker.TryAcquire": true, "Locker.AcquireAll": true, "Locker.Resume": true,
}

// An acquisition is a statement that stores a new lock in a variable of the same function.
type acquisition struct {
	pass  *analysis.Pass
	stmt  ast.Node       // the statement, which is a node of flow
	lock  *types.Var     // holds the lock
	err   *types.Var     // holds the error; nil if that is ignored
	scope *ast.BlockStmt // the body of the function
	flow  *cfg.CFG       // the function's control-flow graph
}

// newAcquisition returns the acquisition that a call belongs to. It returns nil
// if the lock is stored elsewhere, passed on or returned, because other code
// must then release it.
func newAcquisition(pass *analysis.Pass, call inspector.Cursor) *acquisition {
	a := &acquisition{pass: pass, stmt: call.Parent().Node()}
	names := targets(a.stmt)
	if len(names) != 2 {
		return nil
	}
	a.lock, a.err = variable(pass.TypesInfo, names[0]), variable(pass.TypesInfo, names[1])
	a.scope, a.flow = function(pass, call)
	if a.lock == nil || a.flow == nil || a.lock.Pos() < a.scope.Pos() || a.scope.End() < a.lock.Pos() {
		return nil
	}
	return a
}

// function returns the body and control-flow graph of the innermost function
// around a node. Both are nil outside a function.
func function(pass *analysis.Pass, c inspector.Cursor) (*ast.BlockStmt, *cfg.CFG) {
	flows := pass.ResultOf[ctrlflow.Analyzer].(*ctrlflow.CFGs)
	for fn := range c.Enclosing((*ast.FuncDecl)(nil), (*ast.FuncLit)(nil)) {
		if decl, ok := fn.Node().(*ast.FuncDecl); ok {
			return decl.Body, flows.FuncDecl(decl)
		}
		lit := fn.Node().(*ast.FuncLit)
		return lit.Body, flows.FuncLit(lit)
	}
	return nil, nil
}

// targets returns what a statement assigns to.
func targets(stmt ast.Node) (names []ast.Expr) {
	switch stmt := stmt.(type) {
	case *ast.AssignStmt:
		return stmt.Lhs
	case *ast.ValueSpec:
		for _, id := range stmt.Names {
			names = append(names, id)
		}
	}
	return names
}

// variable returns the variable that e names, or nil for anything else, such as
// a field or _.
func variable(info *types.Info, e ast.Expr) *types.Var {
	if id, ok := ast.Unparen(e).(*ast.Ident); ok && id.Name != "_" {
		v, _ := info.ObjectOf(id).(*types.Var)
		return v
	}
	return nil
}

// uses lists the uses of the lock within n. A method appears by name, as in
// "Release", and lk.Context().Done() as "Context.Done". Any other use, such as
// passing, storing or returning the lock, appears as "". Comparisons with nil
// are omitted.
func (a *acquisition) uses(n ast.Node) (methods []string) {
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			if variable(a.pass.TypesInfo, n.X) == a.lock {
				methods = append(methods, n.Sel.Name)
				return false
			}
			if a.isOwnContext(n.X) {
				methods = append(methods, "Context."+n.Sel.Name)
				return false
			}
		case *ast.BinaryExpr:
			return !a.comparesWithNil(n, a.lock)
		case *ast.Ident:
			if a.pass.TypesInfo.Uses[n] == a.lock {
				methods = append(methods, "")
			}
		}
		return true
	})
	return methods
}

// isOwnContext reports whether e is a call of the lock's Context method.
func (a *acquisition) isOwnContext(e ast.Expr) bool {
	call, ok := ast.Unparen(e).(*ast.CallExpr)
	if !ok {
		return false
	}
	sel, ok := ast.Unparen(call.Fun).(*ast.SelectorExpr)
	return ok && sel.Sel.Name == "Context" && variable(a.pass.TypesInfo, sel.X) == a.lock
}

// comparesWithNil reports whether e is v == nil or v != nil, in either order.
func (a *acquisition) comparesWithNil(e *ast.BinaryExpr, v *types.Var) bool {
	info := a.pass.TypesInfo
	return (e.Op == token.EQL || e.Op == token.NEQ) && v != nil &&
		(variable(info, e.X) == v && info.Types[e.Y].IsNil() || variable(info, e.Y) == v && info.Types[e.X].IsNil())
}
