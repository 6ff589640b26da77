// Package sqlfence protects the rows of an SQL table from a stale holder, such
// as a process that stalled while its lease expired, and from two holders
// that got the same fence from two Redis primaries.
//
// Each row stores a fence. A holder's first statement requires a strictly lower
// one and stores its own. Its later statements require its own. [Row] chooses
// between the two.
//
// To use it, copy this file, row.go and, from statements.go, the statements for
// your database. docs/fencing.md explains them.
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

// Accounts is a table of balances. Create one with [NewPostgreSQL], [MySQL] or [SQLite].
type Accounts struct {
	db        *sql.DB
	sql       *statements
	limitIdle string // the first statement of each transaction, if any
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
