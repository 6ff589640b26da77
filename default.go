package lock

import (
	"context"
	"sync/atomic"

	"github.com/lock/lock/driver"
)

// noDefault is the default Store until SetDefault is called. It fails closed.
type noDefault struct{ Store }

func (noDefault) Acquire(context.Context, driver.AcquireRequest) (r driver.AcquireReply, err error) {
	return r, driver.Permanent(ErrNoDefault)
}

func (noDefault) RaiseFence(context.Context, driver.RaiseRequest) error {
	return driver.Permanent(ErrNoDefault)
}

func (noDefault) Wait(context.Context) error { return nil }

var defaultLocker atomic.Pointer[Locker]

func init() { defaultLocker.Store(NewWithStore(noDefault{})) }

// SetDefault sets the Locker that [Do] and [TryDo] use. It panics if l is nil.
// A test must restore the previous Locker, as package locktest shows.
func SetDefault(l *Locker) {
	if l == nil {
		panic("lock: SetDefault called with a nil Locker")
	}
	defaultLocker.Store(l)
}

// Default returns the Locker that [Do] and [TryDo] use. Until [SetDefault] is
// called, it returns a Locker whose acquisitions fail with [ErrNoDefault]. That Locker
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
