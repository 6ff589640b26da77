// Package lockcheck reports misuse of github.com/lock/lock:
//
//	go install github.com/lock/lock/lockcheck/cmd/lockcheck@latest
//	lockcheck ./...
//
// Each rule is a separate analyzer in [Analyzers], and reports only clear
// mistakes. Tests often misuse locks on purpose, so _test.go files and files
// that import testing are skipped. The sections below describe the rules, and
// the [glossary] defines their terms.
//
// # lockcontext
//
// The context that Do passes to its function is canceled when the lock is lost.
// Work that uses another context does not stop then, and can overlap with the
// work of the next holder. This rule reports a function that does its work with
// an outer context.
//
//	locker.Do(ctx, "n", func(context.Context) error { return work(ctx) })     // wrong
//	locker.Do(ctx, "n", func(ctx context.Context) error { return work(ctx) }) // right
//
// # lockloss
//
// A Lock's context is canceled when the lock is lost. Work that ignores the
// loss can overlap with the work of the next holder. This rule reports a
// function that acquires a Lock and works with another context, without ever
// using a method such as Lock.Context, Lock.Fence or Lock.Valid.
//
//	lk, err := locker.Acquire(ctx, "n")
//	...
//	err = work(ctx)          // wrong
//	err = work(lk.Context()) // right
//
// # lockrelease
//
// A Lock that is never released is renewed, and blocks other callers, until
// the process exits or WithMaxHold ends it. This rule reports a function
// that can return without releasing a Lock that it has acquired.
//
//	lk, err := locker.Acquire(ctx, "n")
//	if err != nil {
//		return err
//	}
//	if done() {
//		return nil // wrong, unless a defer lk.Release(ctx) comes before
//	}
//
// # lockfence
//
// A fence lets a resource, such as a database, reject writes from an earlier
// holder. The resource must compare the fence and write in one atomic step, or
// a newer holder can write between the two steps. This rule reports code that
// compares a fence in Go and then writes.
//
//	if stored < fence {
//		_, err = db.ExecContext(ctx, "UPDATE t SET v = ?, fence = ?", v, fence) // wrong
//	}
//	_, err = db.ExecContext(ctx, "UPDATE t SET v = ?, fence = ? WHERE fence < ?", v, fence, fence) // right
//
// Once that statement has affected the row, the same holder's later statements
// use "WHERE fence = ?".
//
// # lockreentry
//
// Locks are not reentrant. A holder that acquired its own lock again would
// deadlock, so such a call returns lock.ErrReentrant. This rule reports the
// call.
//
//	locker.Do(ctx, "n", func(ctx context.Context) error {
//		return locker.Do(ctx, "n", work) // wrong
//	})
//
// # lockttl
//
// A busy process may not renew a short lease in time, and a long lease delays
// recovery from a crash. The TTL need not cover the work, because a held lock
// is renewed. This rule reports a constant of less than one second or more than
// ten minutes in WithTTL.
//
//	lock.WithTTL(100*time.Millisecond) // wrong
//	lock.WithTTL(time.Hour)            // wrong
//	lock.WithTTL(10*time.Second)       // right
//
// A number without a unit counts nanoseconds. The rule also reports such a
// constant wherever a function or method of the library or its add-ons takes a
// time.Duration. It follows named constants to their declarations, even in
// other packages. It does not ask for a unit on zero, a negative number, or one
// that means more than ten years, such as math.MaxInt64.
//
//	lock.WithMinHold(3000)                // wrong: 3µs
//	lock.WithMinHold(time.Duration(3000)) // wrong
//	lock.WithMinHold(3*time.Second)       // right
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package lockcheck

import "golang.org/x/tools/go/analysis"

// Analyzers has one analyzer for each rule.
var Analyzers = []*analysis.Analyzer{
	contextAnalyzer,
	lossAnalyzer,
	releaseAnalyzer,
	fenceAnalyzer,
	reentryAnalyzer,
	ttlAnalyzer,
}
