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

A leaked lock is renewed, and blocks other callers, until the process exits
or WithMaxHold ends it.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer, ctrlflow.Analyzer},
	Run:      checkReleases,
}

// keepsLock lists the methods after which a lock must still be released. It
// omits Valid and Context.Done, which may report a loss: a lost lock need not
// be released.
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

// isDropped reports whether stmt discards the lock that its call returns.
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

// reportLeak reports the acquisition if it can reach a return without a
// release.
func (a *acquisition) reportLeak() {
	var leak *ast.ReturnStmt
	a.follow(func(n ast.Node) bool {
		if leak != nil || a.disposes(n) {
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

// disposes reports whether n releases the lock, or passes it to code that can.
func (a *acquisition) disposes(n ast.Node) bool {
	return slices.ContainsFunc(a.uses(n), func(method string) bool { return !slices.Contains(keepsLock, method) })
}

// isReleasedBefore reports whether a closure that precedes the acquisition can
// release the lock. It may be deferred, and so run on every path.
func (a *acquisition) isReleasedBefore() (released bool) {
	ast.Inspect(a.scope, func(n ast.Node) bool {
		if fn, ok := n.(*ast.FuncLit); ok && fn.Pos() < a.stmt.Pos() {
			released = released || a.disposes(fn)
		}
		return !released
	})
	return released
}
