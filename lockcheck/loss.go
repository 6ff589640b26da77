package lockcheck

import (
	"go/ast"
	"go/types"
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/ctrlflow"
	"golang.org/x/tools/go/analysis/passes/inspect"
)

var lossAnalyzer = &analysis.Analyzer{
	Name: "lockloss",
	Doc: `report work that does not stop when an acquired lock is lost

A Lock's context is canceled when the lock is lost. A function that does not
use that context, the fence or Valid can overlap with the next holder.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer, ctrlflow.Analyzer},
	Run:      checkLosses,
}

func checkLosses(pass *analysis.Pass) (any, error) {
	for c, call := range all[*ast.CallExpr](pass) {
		if !acquires[called(pass.TypesInfo, call)] || isTest(pass, c) {
			continue
		}
		a := newAcquisition(pass, c)
		if a == nil || a.observesLoss() {
			continue
		}
		if ctx := a.workUnderLock(); ctx != nil {
			pass.ReportRangef(ctx, "this call continues after the lock is lost: "+
				"pass %s.Context(), not %s, or use Do", a.lock.Name(), types.ExprString(ctx))
		}
	}
	return nil, nil
}

// observesLoss reports whether the function uses the lock for anything but
// Release and Name.
func (a *acquisition) observesLoss() bool {
	return slices.ContainsFunc(a.uses(a.scope), func(method string) bool {
		return method != "Release" && method != "Name"
	})
}

// workUnderLock returns the context of the first work between the acquisition and the release.
func (a *acquisition) workUnderLock() (ctx ast.Expr) {
	a.follow(func(n ast.Node) bool {
		if ctx == nil {
			ctx = a.workIn(n)
		}
		_, isDeferred := n.(*ast.DeferStmt)
		return ctx == nil && (isDeferred || !slices.Contains(a.uses(n), "Release"))
	})
	return ctx
}

// workIn returns the context of the first work that stmt does directly.
// Deferred calls and closures may run after the release, and deriving a context
// is not work.
func (a *acquisition) workIn(stmt ast.Node) (ctx ast.Expr) {
	ast.Inspect(stmt, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.DeferStmt, *ast.FuncLit:
			return false
		case *ast.CallExpr:
			if ctx == nil && !makesContext(a.pass.TypesInfo, n) {
				ctx = work(a.pass.TypesInfo, n)
			}
		}
		return ctx == nil
	})
	return ctx
}
