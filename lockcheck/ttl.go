package lockcheck

import (
	"go/ast"
	"go/constant"
	"go/types"
	"iter"
	"strings"
	"time"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
	"golang.org/x/tools/go/types/typeutil"
)

var ttlAnalyzer = &analysis.Analyzer{
	Name: "lockttl",
	Doc: `report durations without a unit, and TTLs below one second or above ten minutes

A number without a unit counts nanoseconds, so WithMinHold(3000) keeps a name
locked for only 3µs.

A busy process may not renew a short lease in time, and a long lease delays
recovery from a crash. The TTL need not cover the work, because a held lock
is renewed.`,
	Requires:  []*analysis.Analyzer{inspect.Analyzer},
	FactTypes: []analysis.Fact{new(unitFact)},
	Run:       checkDurations,
}

// forever is so long that a larger number, such as math.MaxInt64, can only mean
// "no limit".
const forever = 10 * 365 * 24 * time.Hour

func checkDurations(pass *analysis.Pass) (any, error) {
	units := findUnits(pass)
	for c, call := range all[*ast.CallExpr](pass) {
		for arg, d := range constantDurations(pass.TypesInfo, call) {
			isTTL := called(pass.TypesInfo, call) == "lock.WithTTL"
			switch {
			case isTest(pass, c):
			// No unit changes the meaning of a negative number, as in WithMaxWait(-1).
			case 0 < d && d <= forever && !units.in(arg):
				pass.ReportRangef(arg, "%s has no unit, so it means %v: use a unit such as time.Second",
					types.ExprString(arg), d)
			case isTTL && d < time.Second:
				pass.ReportRangef(arg, "a busy process can lose locks with a TTL of %v: "+
					"use at least one second", d)
			case isTTL && d > 10*time.Minute:
				pass.ReportRangef(arg, "a crash blocks other callers for up to %v: "+
					"use a shorter TTL; held locks are renewed automatically", d)
			}
		}
	}
	return nil, nil
}

// constantDurations yields the constants that call passes as a time.Duration to
// any package of the library or its add-ons, each with its value.
func constantDurations(info *types.Info, call *ast.CallExpr) iter.Seq2[ast.Expr, time.Duration] {
	return func(yield func(ast.Expr, time.Duration) bool) {
		f, ok := typeutil.Callee(info, call).(*types.Func)
		if !ok || f.Pkg() == nil || !strings.HasPrefix(f.Pkg().Path()+"/", library+"/") {
			return
		}
		// Unlike f's own signature, this one starts with the receiver in a method expression.
		signature := info.TypeOf(call.Fun).(*types.Signature)
		for i, arg := range call.Args {
			if value := info.Types[arg].Value; value != nil && isDuration(parameterType(signature, i)) {
				ns, _ := constant.Int64Val(constant.ToInt(value))
				if !yield(arg, time.Duration(ns)) {
					return
				}
			}
		}
	}
}

// parameterType returns the type that a function expects of its argument i.
func parameterType(signature *types.Signature, i int) types.Type {
	params := signature.Params()
	if last := params.Len() - 1; signature.Variadic() && i >= last {
		return params.At(last).Type().(*types.Slice).Elem()
	}
	return params.At(i).Type()
}
