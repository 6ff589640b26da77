package lockcheck

import (
	"go/ast"
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/ctrlflow"
	"golang.org/x/tools/go/analysis/passes/inspect"
)

var releaseAnalyzer = &analysis.Analyzer{
	Name: "lockrelease",
	Doc: `report locks that are not released on every path

A leaked lock blocks other callers until it has been garbage-collected and
its lease has expired.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer, ctrlflow.Analyzer},
	Run:      checkReleases,
}

// keepsLock has the methods after which a lock has yet to be released. Valid and Context.Done are not among them, as they may say that the
// lock is lost, and a lost lock need not be released.
var keepsLock = []string{"Context", "Deadline", "Extend", "Fence", "Name"}

func checkReleases(pass *analysis.Pass) (any, error) {
	for c, call := range all[*ast.CallExpr](pass) {
		name := called(pass.TypesInfo, call)
		if !acquires[name] || isTest(pass, c) {
			continue
		}
		if isDropped(c.Parent().Node()) {
			pass.ReportRangef(call, "the lock that %s returns is discarded: "+
				"release it, use Do, or call Inspect to see the holder", name)
		} else if a := newAcquisition(pass, c); a != nil && !a.isReleasedBefore() {
			a.reportLeak()
		}
	}
	return nil, nil
}

// isDropped tells whether a statement ignores the lock that a call in it returns.
func isDropped(stmt ast.Node) bool {
	switch stmt.(type) {
	case *ast.ExprStmt, *ast.GoStmt, *ast.DeferStmt:
		return true
	}
	names := targets(stmt)
	if len(names) != 2 {
		return false
	}
	id, ok := names[0].(*ast.Ident)
	return ok && id.Name == "_"
}

// reportLeak reports the acquisition if a return can be reached from it without a release.
func (a *acquisition) reportLeak() {
	var leak *ast.ReturnStmt
	a.follow(func(n ast.Node) bool {
		if leak != nil || a.givesUp(n) {
			return false
		}
		leak, _ = n.(*ast.ReturnStmt)
		return true
	})
	if leak != nil {
		a.pass.ReportRangef(a.stmt, "%s is not released before the return on line %d: "+
			"add defer %[1]s.Release(ctx) after the error check, or use Do",
			a.lock.Name(), a.pass.Fset.Position(leak.Pos()).Line)
	}
}

// givesUp tells whether the lock is released below a node, or given to somebody who can release it.
func (a *acquisition) givesUp(n ast.Node) bool {
	return slices.ContainsFunc(a.uses(n), func(method string) bool { return !slices.Contains(keepsLock, method) })
}

// isReleasedBefore tells whether a closure that stands before the acquisition can release the lock. It may be deferred, and so run on every
// path.
func (a *acquisition) isReleasedBefore() (released bool) {
	ast.Inspect(a.scope, func(n ast.Node) bool {
		if fn, ok := n.(*ast.FuncLit); ok && fn.Pos() < a.stmt.Pos() {
			released = released || a.givesUp(fn)
		}
		return !released
	})
	return released
}
