// Package capture lets lockotel and lockprom read a caller's context during the
// call. Events reach them later, when a framework may have reused the context.
//
// The registry is global, because a Locker sees an exporter only as a function,
// which the application may have wrapped. The exporters are separate modules,
// so [Register] must stay compatible with their released versions.
package capture

import "context"

// A Func copies what an exporter needs from the context of a call that acquires
// the named lock. It returns ctx with the copy added as a value, so that looking
// it up never reaches ctx. It must not block.
type Func func(ctx context.Context, name string) context.Context

var funcs []Func

// Register adds f. Call it only while a package is being initialized.
func Register(f Func) { funcs = append(funcs, f) }

// Apply passes ctx through all registered functions.
func Apply(ctx context.Context, name string) context.Context {
	for _, f := range funcs {
		ctx = f(ctx, name)
	}
	return ctx
}
