package sqlservice

// This file has the obvious forms of the manual's code. They lose updates, which shows that the tests can fail.

import (
	"cmp"
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"gorm.io/gorm"

	"github.com/lock/lock"
)

// controlTransactions check the function's context, and then commit under it.
var controlTransactions = Transactions{
	SQL: func(ctx context.Context, db *sql.DB, fn func(*sql.Tx) error) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := cmp.Or(fn(tx), ctx.Err()); err != nil {
			return err
		}
		return tx.Commit()
	},
	Pgx: func(ctx context.Context, db *pgxpool.Pool, fn func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return cmp.Or(fn(tx), ctx.Err()) })
	},
	GORM: func(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) error {
		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return cmp.Or(fn(tx), ctx.Err()) })
	},
}

// HandlerWithDeadline is a [Program] like the manual's handler, but the request's deadline cancels its work.
func HandlerWithDeadline(ctx context.Context, _ *redis.Client, locker *lock.Locker, work Work) error {
	limited := context.WithoutCancel(ctx)
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		limited, cancel = context.WithDeadline(limited, deadline)
		defer cancel()
	}
	return locker.With(lock.WithMaxWait(80*time.Millisecond)).Do(limited, "account:42", work)
}
