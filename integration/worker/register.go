package worker

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/redis/go-redis/v9"
	_ "modernc.org/sqlite"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/schema"
)

// register is a protected resource. It stores a number per name, and refuses fences below
// the highest that it has seen. claim also refuses an equal fence, and must succeed before
// a write. Both return a history outcome.
type register interface {
	claim(ctx context.Context, name string, f lock.Fence) (value int64, outcome string)
	write(ctx context.Context, name string, f lock.Fence, value int64) (outcome string)
	peek(ctx context.Context, name string) (int64, error) // reads without a fence
}

// openRegister opens the registers in Redis or, if resource is a path, in SQLite.
func openRegister(resource string) (register, func()) {
	if !strings.HasPrefix(resource, "/") {
		rdb := redis.NewClient(&redis.Options{Addr: resource})
		return inRedis{rdb}, func() { _ = rdb.Close() }
	}
	// A commit survives a process crash without fsync, and no test crashes the machine.
	const options = "?_pragma=busy_timeout(10000)&_pragma=synchronous(OFF)&_txlock=immediate"
	db, err := sql.Open("sqlite", "file:"+resource+options)
	if err != nil {
		panic(err)
	}
	return inSQL{db}, func() { _ = db.Close() }
}

// CreateRegisters creates the SQLite database. Call it before starting workers.
func CreateRegisters(file string) error {
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=journal_mode(WAL)")
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.Exec(`CREATE TABLE register (name TEXT PRIMARY KEY, value INTEGER, fence INTEGER)`)
	return err
}

type inRedis struct{ rdb *redis.Client }

// claimScript reads a register and stores the fence, so that later claims and writes with
// lower fences are refused.
var claimScript = redis.NewScript(`
local seen = tonumber(redis.call('GET', KEYS[2]) or '0')
if tonumber(ARGV[1]) <= seen then
  return 'stale'
end
redis.call('SET', KEYS[2], ARGV[1])
return redis.call('GET', KEYS[1]) or '0'
`)

func (r inRedis) claim(ctx context.Context, name string, f lock.Fence) (int64, string) {
	key := "register:" + name
	cmd := claimScript.Run(ctx, r.rdb, []string{key, schema.FenceMarkKey(key)}, int64(f))
	if cmd.Err() == nil && cmd.Val() == "stale" {
		return 0, history.Stale
	}
	n, err := cmd.Int64()
	if err != nil {
		return 0, history.Unknown
	}
	return n, history.Accepted
}

func (r inRedis) write(ctx context.Context, name string, f lock.Fence, value int64) string {
	switch err := f.Set(ctx, r.rdb, "register:"+name, value); {
	case err == nil:
		return history.Accepted
	case errors.Is(err, lock.ErrStale):
		return history.Stale
	default:
		return history.Unknown
	}
}

func (r inRedis) peek(ctx context.Context, name string) (int64, error) {
	value, err := r.rdb.Get(ctx, "register:"+name).Int64()
	if errors.Is(err, redis.Nil) {
		return 0, nil
	}
	return value, err
}

type inSQL struct{ db *sql.DB }

func (r inSQL) claim(ctx context.Context, name string, f lock.Fence) (value int64, outcome string) {
	const query = `INSERT INTO register VALUES (?, 0, ?)
		ON CONFLICT (name) DO UPDATE SET fence = excluded.fence WHERE register.fence < excluded.fence
		RETURNING value`
	err := r.db.QueryRowContext(ctx, query, name, int64(f)).Scan(&value)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return 0, history.Stale
	case err != nil:
		return 0, history.Unknown
	default:
		return value, history.Accepted
	}
}

func (r inSQL) write(ctx context.Context, name string, f lock.Fence, value int64) string {
	const query = `UPDATE register SET value = ? WHERE name = ? AND fence = ?`
	result, err := r.db.ExecContext(ctx, query, value, name, int64(f))
	if err != nil {
		return history.Unknown
	}
	if n, err := result.RowsAffected(); err != nil || n != 1 {
		return history.Stale
	}
	return history.Accepted
}

func (r inSQL) peek(ctx context.Context, name string) (value int64, err error) {
	const query = `SELECT coalesce(max(value), 0) FROM register WHERE name = ?`
	err = r.db.QueryRowContext(ctx, query, name).Scan(&value)
	return value, err
}
