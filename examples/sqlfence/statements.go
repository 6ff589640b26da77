package sqlfence

import "database/sql"

// Migration adds the fence column to an existing table, on any of the databases. Zero is
// below every fence, so each row accepts its first holder.
const Migration = `ALTER TABLE account ADD COLUMN fence BIGINT NOT NULL DEFAULT 0`

// highestFence also works on all the databases. It returns 0 for an empty table.
const highestFence = `SELECT COALESCE(MAX(fence), 0) FROM account`

// statements is the SQL that differs between databases. The comments list the parameters
// in order.
type statements struct {
	update  string // balance, fence, id, fence
	claim   string // fence, id, fence
	upsert  string // id, balance, fence
	balance string // id
	fence   string // id
}

// PostgreSQL returns the accounts in a PostgreSQL database.
func PostgreSQL(db *sql.DB) *Accounts {
	return &Accounts{db: db, sql: statements{
		update: `UPDATE account SET balance = $1, fence = $2 WHERE id = $3 AND fence <= $4`,
		claim:  `UPDATE account SET fence = $1 WHERE id = $2 AND fence <= $3`,
		upsert: `
			INSERT INTO account (id, balance, fence) VALUES ($1, $2, $3)
			ON CONFLICT (id) DO UPDATE SET balance = excluded.balance, fence = excluded.fence
			WHERE account.fence <= excluded.fence`,
		balance: `SELECT balance FROM account WHERE id = $1`,
		fence:   `SELECT fence FROM account WHERE id = $1`,
	}}
}

// MySQL returns the accounts in a MySQL or MariaDB database.
func MySQL(db *sql.DB) *Accounts {
	return &Accounts{db: db, sql: statements{
		update: `UPDATE account SET balance = ?, fence = ? WHERE id = ? AND fence <= ?`,
		claim:  `UPDATE account SET fence = ? WHERE id = ? AND fence <= ?`,
		// ON DUPLICATE KEY UPDATE has no WHERE, so each column has its own condition.
		upsert: `
			INSERT INTO account (id, balance, fence) VALUES (?, ?, ?)
			ON DUPLICATE KEY UPDATE
				balance = IF(fence <= VALUES(fence), VALUES(balance), balance),
				fence = GREATEST(fence, VALUES(fence))`,
		balance: `SELECT balance FROM account WHERE id = ?`,
		// Without FOR UPDATE, a transaction that has already read would see its old
		// snapshot.
		fence: `SELECT fence FROM account WHERE id = ? FOR UPDATE`,
	}}
}

// SQLite returns the accounts in an SQLite database.
func SQLite(db *sql.DB) *Accounts {
	return &Accounts{db: db, sql: statements{
		update: `UPDATE account SET balance = ?, fence = ? WHERE id = ? AND fence <= ?`,
		claim:  `UPDATE account SET fence = ? WHERE id = ? AND fence <= ?`,
		upsert: `
			INSERT INTO account (id, balance, fence) VALUES (?, ?, ?)
			ON CONFLICT (id) DO UPDATE SET balance = excluded.balance, fence = excluded.fence
			WHERE account.fence <= excluded.fence`,
		balance: `SELECT balance FROM account WHERE id = ?`,
		fence:   `SELECT fence FROM account WHERE id = ?`,
	}}
}
