package sqlfence

import (
	"database/sql"
	"fmt"
	"time"
)

// Migration adds the fence column to an existing table, on any of the databases. Zero is
// below every fence, so each row accepts its first holder.
const Migration = `ALTER TABLE account ADD COLUMN fence BIGINT NOT NULL DEFAULT 0`

// highestFence also works on all the databases. It returns 0 for an empty table.
const highestFence = `SELECT COALESCE(MAX(fence), 0) FROM account`

// statements is the SQL that differs between databases. The comments list the parameters
// in order.
type statements struct {
	firstMark  string // fence, id, fence
	laterMark  string // id, fence
	firstWrite string // balance, fence, id, fence
	laterWrite string // balance, id, fence
	read       string // id, fence
	create     string // id
	fence      string // id
}

// NewPostgreSQL returns the accounts in a PostgreSQL database. The database ends a
// transaction that sends no statement for maxIdle, or a frozen holder would keep its
// row locked long after its lease has ended. Choose about the lock's TTL, and more than
// the longest pause between two statements of a transaction. Zero sets no limit.
func NewPostgreSQL(db *sql.DB, maxIdle time.Duration) *Accounts {
	limit := fmt.Sprintf(`SET LOCAL idle_in_transaction_session_timeout = '%gs'`, maxIdle.Seconds())
	return &Accounts{db: db, sql: postgresStatements, limitIdle: limit}
}

var postgresStatements = &statements{
	firstMark:  `UPDATE account SET fence = $1 WHERE id = $2 AND fence < $3`,
	laterMark:  `UPDATE account SET fence = fence WHERE id = $1 AND fence = $2`,
	firstWrite: `UPDATE account SET balance = $1, fence = $2 WHERE id = $3 AND fence < $4`,
	laterWrite: `UPDATE account SET balance = $1 WHERE id = $2 AND fence = $3`,
	read:       `SELECT balance FROM account WHERE id = $1 AND fence = $2`,
	create:     `INSERT INTO account (id, balance) VALUES ($1, 0) ON CONFLICT (id) DO NOTHING`,
	fence:      `SELECT fence FROM account WHERE id = $1`,
}

// MySQL returns the accounts in a MySQL or MariaDB database. [Row] works with or without
// clientFoundRows=true in the data source name.
func MySQL(db *sql.DB) *Accounts { return &Accounts{db: db, sql: mysqlStatements} }

var mysqlStatements = &statements{
	firstMark:  `UPDATE account SET fence = ? WHERE id = ? AND fence < ?`,
	laterMark:  `UPDATE account SET fence = fence WHERE id = ? AND fence = ?`,
	firstWrite: `UPDATE account SET balance = ?, fence = ? WHERE id = ? AND fence < ?`,
	laterWrite: `UPDATE account SET balance = ? WHERE id = ? AND fence = ?`,
	read:       `SELECT balance FROM account WHERE id = ? AND fence = ?`,
	create:     `INSERT INTO account (id, balance) VALUES (?, 0) ON DUPLICATE KEY UPDATE id = id`,
	// Without FOR UPDATE, a transaction that has already read would see its old
	// snapshot.
	fence: `SELECT fence FROM account WHERE id = ? FOR UPDATE`,
}

// SQLite returns the accounts in an SQLite database.
func SQLite(db *sql.DB) *Accounts { return &Accounts{db: db, sql: sqliteStatements} }

var sqliteStatements = &statements{
	firstMark:  `UPDATE account SET fence = ? WHERE id = ? AND fence < ?`,
	laterMark:  `UPDATE account SET fence = fence WHERE id = ? AND fence = ?`,
	firstWrite: `UPDATE account SET balance = ?, fence = ? WHERE id = ? AND fence < ?`,
	laterWrite: `UPDATE account SET balance = ? WHERE id = ? AND fence = ?`,
	read:       `SELECT balance FROM account WHERE id = ? AND fence = ?`,
	create:     `INSERT INTO account (id, balance) VALUES (?, 0) ON CONFLICT (id) DO NOTHING`,
	fence:      `SELECT fence FROM account WHERE id = ?`,
}
