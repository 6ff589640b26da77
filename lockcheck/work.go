package lockcheck

import (
	"go/ast"
	"go/types"

	"golang.org/x/tools/go/types/typeutil"
)

// work returns the context that a call uses, or nil if the call need not stop
// when a lock is lost.
//
// A call is work if it takes a context and can return an error. Other calls,
// such as those of loggers and counters, only read the context's values. Most
// of the library's own calls are not work either: Release, for example, accepts
// any context.
func work(info *types.Info, call *ast.CallExpr) ast.Expr {
	sig := signature(info, call)
	if sig == nil || !canFail(sig.Results()) || isWithoutCancel(info, call) {
		return nil
	}
	if name := called(info, call); name != "" && !runsFunction[name] {
		return nil
	}
	for i := range min(sig.Params().Len(), len(call.Args)) {
		if isContext(sig.Params().At(i).Type()) && !info.Types[call.Args[i]].IsNil() {
			return call.Args[i]
		}
	}
	return nil
}

// makesContext reports whether call returns a context, as context.WithTimeout
// and errgroup.WithContext do.
func makesContext(info *types.Info, call *ast.CallExpr) bool {
	sig := signature(info, call)
	if sig == nil {
		return false
	}
	for v := range sig.Results().Variables() {
		if isContext(v.Type()) {
			return true
		}
	}
	return false
}

// signature returns the signature of the called function, or nil for a
// conversion.
func signature(info *types.Info, call *ast.CallExpr) *types.Signature {
	if info.Types[call.Fun].IsType() {
		return nil
	}
	sig, _ := info.TypeOf(call.Fun).Underlying().(*types.Signature)
	return sig
}

func isContext(t types.Type) bool { return isOf(t, "context", "Context") }

// canFail reports whether a result is or contains an error. A go-redis command,
// a context and an exec.Cmd have an Err, and a gorm.DB has an Error.
func canFail(results *types.Tuple) bool {
	for v := range results.Variables() {
		if isError(v.Type()) || hasError(v.Type(), "Err") || hasError(v.Type(), "Error") {
			return true
		}
	}
	return false
}

// hasError reports whether t has an error field with that name, or such a
// method that takes no parameters and returns an error.
func hasError(t types.Type, name string) bool {
	switch m, _, _ := types.LookupFieldOrMethod(t, true, nil, name); m := m.(type) {
	case *types.Var:
		return isError(m.Type())
	case *types.Func:
		sig := m.Signature()
		return sig.Params().Len() == 0 && sig.Results().Len() == 1 && isError(sig.Results().At(0).Type())
	}
	return false
}

func isError(t types.Type) bool { return types.Identical(t, types.Universe.Lookup("error").Type()) }

// isWithoutCancel reports whether e is a call of context.WithoutCancel, which
// shows that the work is meant to continue.
func isWithoutCancel(info *types.Info, e ast.Expr) bool {
	call, ok := ast.Unparen(e).(*ast.CallExpr)
	if !ok {
		return false
	}
	f := typeutil.StaticCallee(info, call)
	return f != nil && f.FullName() == "context.WithoutCancel"
}
