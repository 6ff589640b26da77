package lockcheck

import (
	"go/ast"
	"go/constant"
	"time"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
)

var ttlAnalyzer = &analysis.Analyzer{
	Name: "lockttl",
	Doc: `report TTLs below one second or above ten minutes

A busy process may not renew a short lease in time, and a long lease delays
recovery from a crash. The TTL need not cover the work, because a held lock
is renewed.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer},
	Run:      checkTTLs,
}

func checkTTLs(pass *analysis.Pass) (any, error) {
	for c, call := range all[*ast.CallExpr](pass) {
		if called(pass.TypesInfo, call) != "lock.WithTTL" || isTest(pass, c) {
			continue
		}
		value := pass.TypesInfo.Types[call.Args[0]].Value
		if value == nil {
			continue // not a constant
		}
		ns, _ := constant.Int64Val(constant.ToInt(value))
		switch ttl := time.Duration(ns); {
		case ttl < time.Second:
			pass.ReportRangef(call.Args[0], "a busy process can lose locks with a TTL of %v: "+
				"use at least one second", ttl)
		case ttl > 10*time.Minute:
			pass.ReportRangef(call.Args[0], "a crash blocks other callers for up to %v: "+
				"use a shorter TTL; held locks are renewed automatically", ttl)
		}
	}
	return nil, nil
}
