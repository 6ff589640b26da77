package lock

import (
	"context"
	"sync/atomic"

	"github.com/lock/lock/driver"
)

var defaultLocker atomic.Pointer[Locker]

func init() {
	l := NewWithStore(struct{ Store }{}) // no call gets as far as this Store
	l.core.unusable = driver.Permanent(ErrNoDefault)
	defaultLocker.Store(l)
}

// SetDefault sets the Locker that [Do] and [TryDo] use. It panics if l is nil.
// A test must restore the previous Locker, as package locktest shows.
func SetDefault(l *Locker) {
	if l == nil {
		panic("lock: SetDefault called with a nil Locker")
	}
	defaultLocker.Store(l)
}

// Default returns the Locker that [Do] and [TryDo] use. Until [SetDefault] is
// called, it returns a Locker on which every call fails with [ErrNoDefault]. That Locker
// and its variants keep failing after SetDefault, so do not store them in a package variable.
func Default() *Locker { return defaultLocker.Load() }

// Do calls Do of the default Locker.
func Do(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return Default().Do(ctx, name, fn)
}

// TryDo calls TryDo of the default Locker.
func TryDo(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return Default().TryDo(ctx, name, fn)
}
