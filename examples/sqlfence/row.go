package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/lock/lock"
)

// ErrInDoubt means that the row refuses this holder, but that an earlier write
// which returned an error may have been applied. Acquire the lock again, and
// check the data before you repeat the work.
var ErrInDoubt = errors.New("refused, but an earlier attempt may have been applied")

// Row is one holder's access to one account. It is not safe for concurrent use.
//
// The errors of its methods match [lock.ErrStale] or [ErrInDoubt] if the row
// refuses the holder, [ErrNoAccount] if there is no row, and [lock.ErrNoFence]
// if the fence is zero.
//
// After a database error, you may repeat the call on the same Row. The failed
// statement can still take effect, so acquire the lock again before you write a
// different value.
type Row struct {
	db        *sql.DB
	sql       *statements
	limitIdle string
	id        string
	fence     int64

	// accepted is set once the database has confirmed and committed this
	// holder's first statement. Finding the fence in the row is not enough,
	// because another holder may have the same fence.
	accepted bool
	// inDoubt is set if a write or a commit has failed since the last one that
	// succeeded.
	inDoubt bool
}

// querier is a database or a transaction.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Row returns a holder's access to an account. Keep it for as long as you hold
// the lock: a second Row with the same fence counts as another holder, and is
// refused. So requests that share a claim cannot each create their own Row.
func (a *Accounts) Row(id string, fence lock.Fence) *Row {
	return &Row{db: a.db, sql: a.sql, limitIdle: a.limitIdle, id: strings.Clone(id), fence: int64(fence)}
}

// Read returns the balance for a read-modify-write. It first stores the fence,
// so that no older holder can write between this holder's read and write.
func (r *Row) Read(ctx context.Context) (balance int64, err error) {
	if !r.accepted {
		if err := r.mark(ctx, r.db); err != nil {
			return 0, wrap("read", r.id, err)
		}
		r.accepted = true
	}
	err = r.db.QueryRowContext(ctx, r.sql.read, r.id, r.fence).Scan(&balance)
	if errors.Is(err, sql.ErrNoRows) {
		err = r.refusal()
	}
	return balance, wrap("read", r.id, err)
}

// Write sets the balance of an existing account.
func (r *Row) Write(ctx context.Context, balance int64) error {
	err := r.write(ctx, r.db, balance)
	r.record(err)
	return wrap("write", r.id, err)
}

// Put sets the balance, and creates the account if there is none. A new row gets
// the default fence of 0, so it accepts any holder's first statement.
//
// Only the row count of the write is checked. With clientFoundRows=true, MySQL's
// count for an upsert is the same whether it inserted a row or left one unchanged.
func (r *Row) Put(ctx context.Context, balance int64) error {
	return wrap("put", r.id, r.inTransaction(ctx, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, r.sql.create, r.id); err != nil {
			return err
		}
		return r.write(ctx, tx, balance)
	}))
}

// Transact runs fn in a transaction, and commits it if fn returns nil. The row
// stays locked meanwhile, so fn's statements need no fence. fn must use only
// tx, and not the methods of r. Retry a failed commit only if fn is idempotent.
func (r *Row) Transact(ctx context.Context, fn func(tx *sql.Tx) error) error {
	return wrap("transact", r.id, r.inTransaction(ctx, func(tx *sql.Tx) error {
		if err := r.mark(ctx, tx); err != nil {
			return err
		}
		return fn(tx)
	}))
}

func (r *Row) inTransaction(ctx context.Context, fn func(tx *sql.Tx) error) error {
	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // This has no effect after Commit.
	if r.limitIdle != "" {
		if _, err := tx.ExecContext(ctx, r.limitIdle); err != nil {
			return err
		}
	}
	if err := fn(tx); err != nil {
		return err
	}
	err = tx.Commit()
	r.record(err)
	return err
}

// record remembers the outcome of a write or a commit.
func (r *Row) record(err error) {
	switch {
	case err == nil:
		r.accepted = true
		r.inDoubt = false
	case !errors.Is(err, lock.ErrStale) && !errors.Is(err, ErrNoAccount):
		r.inDoubt = true
	}
}

// mark stores or checks the fence, without changing the balance.
func (r *Row) mark(ctx context.Context, q querier) error {
	if r.accepted {
		return r.update(ctx, q, r.sql.laterMark, r.id, r.fence)
	}
	return r.update(ctx, q, r.sql.firstMark, r.fence, r.id, r.fence)
}

func (r *Row) write(ctx context.Context, q querier, balance int64) error {
	if r.accepted {
		return r.update(ctx, q, r.sql.laterWrite, balance, r.id, r.fence)
	}
	return r.update(ctx, q, r.sql.firstWrite, balance, r.fence, r.id, r.fence)
}

// update runs an UPDATE, and returns an error unless it matched the row.
func (r *Row) update(ctx context.Context, q querier, statement string, args ...any) error {
	if r.fence <= 0 {
		return lock.ErrNoFence
	}
	result, err := q.ExecContext(ctx, statement, args...)
	if err != nil {
		return err
	}
	if rows, err := result.RowsAffected(); err != nil || rows > 0 {
		return err
	}
	var stored int64
	switch err := q.QueryRowContext(ctx, r.sql.fence, r.id).Scan(&stored); {
	case errors.Is(err, sql.ErrNoRows):
		return ErrNoAccount
	case err != nil:
		return err
	case stored < r.fence: // An older holder inserted the row after the UPDATE.
		return ErrNoAccount
	case stored == r.fence && r.accepted:
		// By default, MySQL does not count a row that matched but did not
		// change. A first statement that matches always changes the fence.
		return nil
	default:
		return r.refusal()
	}
}

func (r *Row) refusal() error {
	if r.inDoubt {
		return ErrInDoubt
	}
	return lock.ErrStale
}
