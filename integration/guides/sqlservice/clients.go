package sqlservice

import (
	"context"
	"database/sql"

	_ "github.com/go-sql-driver/mysql" // the driver "mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
)

// A Client is a way to reach a database.
type Client string

// All clients but MariaDB use PostgreSQL.
const (
	Pgx     Client = "pgx"
	PgxSQL  Client = "pgx through sql"
	GORM    Client = "GORM"
	MariaDB Client = "MariaDB"
)

// Driver returns the name of the database/sql driver for the client's database.
func (c Client) Driver() string {
	if c == MariaDB {
		return "mysql"
	}
	return "pgx"
}

// Transactions has a function like the manual's inTx for each API.
type Transactions struct {
	SQL  func(context.Context, *sql.DB, func(*sql.Tx) error) error
	Pgx  func(context.Context, *pgxpool.Pool, func(pgx.Tx) error) error
	GORM func(context.Context, *gorm.DB, func(*gorm.DB) error) error
}

// A session sends the statements of one deposit.
type session struct {
	read  func(query string, into *int) error
	write func(statement string) error
}

type transactFunc func(ctx context.Context, fn func(session) error) error

// connect opens a pool of one connection, so that a connection that is never returned blocks the process.
func connect(c Config, in Transactions) (transactFunc, error) {
	if c.Control {
		in = controlTransactions
	}
	if c.Client == Pgx {
		return connectPgx(c, in)
	}
	db, err := sql.Open(c.Client.Driver(), c.Source)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1)
	transact := func(ctx context.Context, fn func(session) error) error {
		return in.SQL(ctx, db, func(tx *sql.Tx) error { return fn(sqlSession(ctx, tx)) })
	}
	switch {
	case c.Client == MariaDB && c.Control: // its driver cannot interrupt a commit, but only a single statement
		transact = func(ctx context.Context, fn func(session) error) error { return fn(sqlSession(ctx, db)) }
	case c.Client == GORM:
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: db}))
		if err != nil {
			return nil, err
		}
		transact = func(ctx context.Context, fn func(session) error) error {
			return in.GORM(ctx, orm, func(tx *gorm.DB) error { return fn(gormSession(tx.WithContext(ctx))) })
		}
	}
	conn, err := db.Conn(context.Background())
	if err == nil && !c.Exhausted {
		err = conn.Close()
	}
	return transact, err
}

func connectPgx(c Config, in Transactions) (transactFunc, error) {
	pool, err := pgxpool.New(context.Background(), c.Source+" pool_max_conns=1")
	if err != nil {
		return nil, err
	}
	conn, err := pool.Acquire(context.Background())
	if err == nil && !c.Exhausted {
		conn.Release()
	}
	return func(ctx context.Context, fn func(session) error) error {
		return in.Pgx(ctx, pool, func(tx pgx.Tx) error { return fn(pgxSession(ctx, tx)) })
	}, err
}

// A querier is a database or a transaction.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func sqlSession(ctx context.Context, q querier) session {
	return session{
		read: func(query string, into *int) error { return q.QueryRowContext(ctx, query).Scan(into) },
		write: func(statement string) error {
			_, err := q.ExecContext(ctx, statement)
			return err
		},
	}
}

func pgxSession(ctx context.Context, tx pgx.Tx) session {
	return session{
		read: func(query string, into *int) error { return tx.QueryRow(ctx, query).Scan(into) },
		write: func(statement string) error {
			_, err := tx.Exec(ctx, statement)
			return err
		},
	}
}

func gormSession(tx *gorm.DB) session {
	return session{
		read:  func(query string, into *int) error { return tx.Raw(query).Scan(into).Error },
		write: func(statement string) error { return tx.Exec(statement).Error },
	}
}
