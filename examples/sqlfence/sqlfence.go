// Package sqlfence protects the rows of an SQL table from a stale holder, such as a
// process that was paused while its lease expired. Each row stores the highest fence that
// has written it, and refuses lower ones.
//
// To use it, copy this file and, from statements.go, the statements for your database.
// docs/fencing.md explains them.
package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/lock/lock"
)

// ErrNoAccount means that the row does not exist.
var ErrNoAccount = errors.New("no such account")

// Accounts is a table of balances. Create one with [PostgreSQL], [MySQL] or [SQLite].
type Accounts struct {
	db  *sql.DB
	sql statements
}

// Write sets the balance of an existing account. The error matches lock.ErrStale if a
// holder with a newer fence has written the row, and ErrNoAccount if there is no row. A
// holder may write any number of times.
func (a *Accounts) Write(ctx context.Context, id string, balance int64, fence lock.Fence) error {
	err := a.update(ctx, id, fence, a.sql.update, balance, int64(fence), id, int64(fence))
	return wrap("write", id, err)
}

// Read returns the balance for a read-modify-write. It first stores the holder's fence in
// the row. Otherwise an older holder could write between this holder's read and write,
// and that update would be lost.
func (a *Accounts) Read(ctx context.Context, id string, fence lock.Fence) (balance int64, err error) {
	err = a.update(ctx, id, fence, a.sql.claim, int64(fence), id, int64(fence))
	if err == nil {
		err = a.db.QueryRowContext(ctx, a.sql.balance, id).Scan(&balance)
	}
	return balance, wrap("read", id, err)
}

// update runs a statement that changes the row only if its fence is not higher. The
// comparison is part of the statement because another process could write between a
// SELECT and an UPDATE.
func (a *Accounts) update(ctx context.Context, id string, fence lock.Fence, statement string, args ...any) error {
	if fence <= 0 {
		return lock.ErrNoFence
	}
	result, err := a.db.ExecContext(ctx, statement, args...)
	if err != nil {
		return err
	}
	rows, err := result.RowsAffected()
	if err != nil || rows > 0 {
		return err
	}
	return a.whyNoRow(ctx, id, fence)
}

// whyNoRow determines why an UPDATE affected no row.
func (a *Accounts) whyNoRow(ctx context.Context, id string, fence lock.Fence) error {
	var seen lock.Fence
	err := a.db.QueryRowContext(ctx, a.sql.fence, id).Scan(&seen)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return ErrNoAccount
	case err != nil:
		return err
	case seen > fence:
		return lock.ErrStale
	case seen < fence: // An older holder inserted the row after the UPDATE.
		return ErrNoAccount
	default: // MySQL does not count an unchanged row, unless the DSN has clientFoundRows=true.
		return nil
	}
}

// Put sets the balance of an account, and creates the account if there is none. The error
// matches lock.ErrStale if a holder with a newer fence has written the row before.
func (a *Accounts) Put(ctx context.Context, id string, balance int64, fence lock.Fence) error {
	return wrap("put", id, a.put(ctx, id, balance, fence))
}

// put reads the row's fence after the upsert to see whether it won. The number of
// affected rows is ambiguous: with clientFoundRows=true, MySQL reports 1 both for a new
// row and for an unchanged one. The upsert locks the row until the transaction ends, so
// the fence cannot change in between.
func (a *Accounts) put(ctx context.Context, id string, balance int64, fence lock.Fence) error {
	if fence <= 0 {
		return lock.ErrNoFence
	}
	tx, err := a.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // This has no effect after Commit.
	if _, err := tx.ExecContext(ctx, a.sql.upsert, id, balance, int64(fence)); err != nil {
		return err
	}
	var seen lock.Fence
	if err := tx.QueryRowContext(ctx, a.sql.fence, id).Scan(&seen); err != nil {
		return err
	}
	if seen > fence {
		return lock.ErrStale
	}
	return tx.Commit()
}

// Recover lets new holders write again after Redis has lost its data. Otherwise fences
// restart at 1, and rows with a higher fence refuse every holder. names are the locks
// that protect the table.
//
// Every name gets the table's highest fence, since gaps are harmless. With
// lock.WithClockFencing, Recover is needed only if the Redis server's clock was set back.
func (a *Accounts) Recover(ctx context.Context, locker *lock.Locker, names ...string) error {
	var seen lock.Fence
	if err := a.db.QueryRowContext(ctx, highestFence).Scan(&seen); err != nil {
		return fmt.Errorf("sqlfence: read the highest fence: %w", err)
	}
	if seen == 0 {
		return nil // No holder has written yet.
	}
	for _, name := range names {
		if err := locker.RaiseFence(ctx, name, seen); err != nil {
			return fmt.Errorf("sqlfence: %w", err)
		}
	}
	return nil
}

// wrap adds the operation and the account to an error.
func wrap(what, id string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("sqlfence: %s %q: %w", what, id, err)
}
