// Package lockcheck reports misuse of github.com/lock/lock:
//
//	go install github.com/lock/lock/lockcheck/cmd/lockcheck@latest
//	lockcheck ./...
//
// Each rule is a separate analyzer in [Analyzers], and reports only clear
// mistakes. Tests often misuse locks on purpose, so _test.go files and files
// that import testing are skipped.
//
// # lockcontext
//
// The context that Do passes to its function is canceled when the lock is lost.
// Work that uses another context can overlap with the next holder.
//
//	locker.Do(ctx, "n", func(context.Context) error { return work(ctx) })     // wrong
//	locker.Do(ctx, "n", func(ctx context.Context) error { return work(ctx) }) // right
//
// # lockloss
//
// A Lock's context is canceled when the lock is lost. A function that does not
// use that context, the fence or Valid can overlap with the next holder.
//
//	lk, err := locker.Acquire(ctx, "n")
//	...
//	err = work(ctx)          // wrong
//	err = work(lk.Context()) // right
//
// # lockrelease
//
// A leaked lock blocks other callers until it has been garbage-collected and
// its lease has expired.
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
// A newer holder can write between the comparison and the write. The resource
// must compare and write atomically.
//
//	if stored <= fence {
//		_, err = db.ExecContext(ctx, "UPDATE t SET v = ?, fence = ?", v, fence) // wrong
//	}
//	_, err = db.ExecContext(ctx, "UPDATE t SET v = ?, fence = ? WHERE fence <= ?", v, fence, fence) // right
//
// # lockreentry
//
// Locks are not reentrant. The inner call would deadlock, so it returns
// ErrReentrant.
//
//	locker.Do(ctx, "n", func(ctx context.Context) error {
//		return locker.Do(ctx, "n", work) // wrong
//	})
//
// # lockttl
//
// A busy process may not renew a short lease in time, and a long lease delays
// recovery from a crash. The TTL need not cover the work, because a held lock
// is renewed.
//
//	lock.WithTTL(100*time.Millisecond) // wrong
//	lock.WithTTL(time.Hour)            // wrong
//	lock.WithTTL(10*time.Second)       // right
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
