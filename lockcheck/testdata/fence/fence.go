// Package fence compares fences before a write, after one, and under a mutex.
package fence

import (
	"context"
	"database/sql"
	"errors"
	"sync"

	"github.com/lock/lock"
)

var errStale = errors.New("stale")

func comparesFirst(ctx context.Context, db *sql.DB, lk *lock.Lock, stored int64) error {
	// want +1 `a newer holder can write between this comparison and line 20: compare and write atomically`
	if int64(lk.Fence()) < stored {
		return errStale
	}
	_, err := db.ExecContext(ctx, "UPDATE t SET fence = ?", lk.Fence())
	return err
}

func comparesAround(ctx context.Context, db *sql.DB, fence, stored lock.Fence) (err error) {
	// want +1 `and line 27: compare and write atomically, with Fence.Set or UPDATE ... WHERE fence < \?`
	if fence >= stored {
		_, err = db.ExecContext(ctx, "UPDATE t SET fence = ?", int64(fence))
	}
	return err
}

func comparesAfterwards(ctx context.Context, db *sql.DB, fence lock.Fence) error {
	if fence <= 0 { // only checks that it is set
		return lock.ErrNoFence
	}
	if _, err := db.ExecContext(ctx, "UPDATE t SET fence = ? WHERE fence < ?", fence, fence); err != nil {
		return err
	}
	var seen lock.Fence
	if err := db.QueryRowContext(ctx, "SELECT fence FROM t").Scan(&seen); err != nil {
		return err
	}
	if seen > fence {
		return errStale
	}
	return db.PingContext(ctx)
}

func setsAnyway(ctx context.Context, fence, stored lock.Fence) error {
	if fence < stored {
		return errStale // saves a round trip, as Set would also fail
	}
	return fence.Set(ctx, nil, "k", "v")
}

// A resource compares and writes atomically, under its mutex.
type resource struct {
	mu    sync.Mutex
	fence lock.Fence
	db    *sql.DB
}

func (r *resource) write(ctx context.Context, fence lock.Fence) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if fence < r.fence {
		return errStale
	}
	r.fence = fence
	_, err := r.db.ExecContext(ctx, "UPDATE t SET fence = ?", fence)
	return err
}
