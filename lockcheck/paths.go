package lockcheck

import (
	"go/ast"
	"go/token"
	"slices"

	"golang.org/x/tools/go/cfg"
	"golang.org/x/tools/go/types/typeutil"
)

// follow calls visit for each statement that may run after the acquisition,
// along every path. A path ends when visit returns false. Paths on which the
// lock may not have been acquired are skipped.
func (a *acquisition) follow(visit func(ast.Node) bool) {
	for _, b := range a.flow.Blocks {
		if i := slices.Index(b.Nodes, a.stmt); i >= 0 {
			w := walk{a, visit, map[visitKey]bool{}}
			w.nodes(b, b.Nodes[i+1:], a.err != nil)
			return
		}
	}
}

// A walk follows the paths from an acquisition.
type walk struct {
	*acquisition
	visit func(ast.Node) bool
	seen  map[visitKey]bool
}

// A visitKey is the state of a path at the start of a block. Paths with equal
// keys continue alike, so only one is followed.
type visitKey struct {
	block   *cfg.Block
	errLive bool // err still holds the acquisition's error, so it shows whether there is a lock
}

// nodes visits the remaining nodes of a block, and then its successors.
func (w *walk) nodes(b *cfg.Block, nodes []ast.Node, errLive bool) {
	for i, n := range nodes {
		// A loop can lead back to stmt, which assigns another lock to the
		// variable.
		if n == w.stmt || !w.visit(n) {
			return
		}
		isCondition := len(b.Succs) == 2 && i == len(nodes)-1
		if errLive && !isCondition && w.copiesError(n) {
			return
		}
		errLive = errLive && !w.replacesError(n)
	}
	absentIfTrue, absentIfFalse := w.absent(b, errLive)
	for i, next := range b.Succs {
		to := visitKey{next, errLive}
		if i == 0 && absentIfTrue || i == 1 && absentIfFalse || w.seen[to] {
			continue
		}
		w.seen[to] = true
		w.nodes(next, next.Nodes, errLive)
	}
}

// copiesError reports whether n derives a value from the error that later
// conditions may depend on, as in ok := err == nil or switch kind(err).
func (w *walk) copiesError(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		return slices.ContainsFunc(n.Rhs, func(e ast.Expr) bool { return mentions(w.pass.TypesInfo, e, w.err) })
	case *ast.ValueSpec, ast.Expr:
		return mentions(w.pass.TypesInfo, n, w.err)
	}
	return false
}

// replacesError reports whether n assigns to the error variable.
func (w *walk) replacesError(n ast.Node) bool {
	return slices.ContainsFunc(targets(n), func(e ast.Expr) bool { return variable(w.pass.TypesInfo, e) == w.err })
}

// absent reports, for each outcome of the condition that ends b, whether there
// may be no lock.
func (w *walk) absent(b *cfg.Block, errLive bool) (ifTrue, ifFalse bool) {
	if len(b.Succs) != 2 || len(b.Nodes) == 0 {
		return false, false
	}
	condition, ok := b.Nodes[len(b.Nodes)-1].(ast.Expr)
	if !ok {
		return false, false
	}
	c := *w.acquisition
	if !errLive {
		c.err = nil
	}
	return c.absentAfter(condition)
}

// absentAfter reports, for each outcome of a condition, whether there may be no
// lock.
func (a *acquisition) absentAfter(condition ast.Expr) (ifTrue, ifFalse bool) {
	switch e := ast.Unparen(condition).(type) {
	case *ast.UnaryExpr:
		ifFalse, ifTrue = a.absentAfter(e.X)
		return ifTrue, ifFalse
	case *ast.BinaryExpr:
		return a.absentAfterBinary(e)
	case *ast.CallExpr:
		if a.isErrorsIs(e) {
			return true, false
		}
	}
	unclear := a.err != nil && mentions(a.pass.TypesInfo, condition, a.err)
	return unclear, unclear
}

// absentAfterBinary is absentAfter for a binary expression.
func (a *acquisition) absentAfterBinary(e *ast.BinaryExpr) (ifTrue, ifFalse bool) {
	switch {
	case a.comparesWithNil(e, a.err):
		return e.Op == token.NEQ, e.Op == token.EQL
	case a.comparesWithNil(e, a.lock):
		return e.Op == token.EQL, e.Op == token.NEQ
	}
	xTrue, xFalse := a.absentAfter(e.X)
	yTrue, yFalse := a.absentAfter(e.Y)
	switch e.Op {
	case token.LAND:
		return xTrue || yTrue, xFalse && yFalse
	case token.LOR:
		return xTrue && yTrue, xFalse || yFalse
	}
	// Other comparisons, such as err == lock.ErrHeld, are not interpreted.
	return xTrue || yTrue, xFalse || yFalse
}

// isErrorsIs reports whether call is errors.Is or errors.As on the
// acquisition's error. If such a call returns true, there is no lock. If it
// returns false, there may still be another error.
func (a *acquisition) isErrorsIs(call *ast.CallExpr) bool {
	f := typeutil.StaticCallee(a.pass.TypesInfo, call)
	return f != nil && (f.FullName() == "errors.Is" || f.FullName() == "errors.As") &&
		a.err != nil && variable(a.pass.TypesInfo, call.Args[0]) == a.err
}
