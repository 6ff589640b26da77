package transport

import "sync/atomic"

// Argument caches the conversion of a rarely changing value to an interface,
// which would otherwise allocate for each command. It is safe for concurrent
// use.
type Argument[T comparable] struct {
	last atomic.Pointer[boxed[T]]
}

type boxed[T comparable] struct {
	value T
	arg   any
}

// Of returns v as an argument.
func (a *Argument[T]) Of(v T) any {
	if last := a.last.Load(); last != nil && last.value == v {
		return last.arg
	}
	next := &boxed[T]{v, v}
	a.last.Store(next)
	return next.arg
}
