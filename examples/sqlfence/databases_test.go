package sqlfence

import (
	"database/sql"
	"path/filepath"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"
)

// database is a database that the tests run on.
type database struct {
	name     string // as in the first line of its SQL blocks in docs/fencing.md
	open     func(t *testing.T) *sql.DB
	accounts func(*sql.DB) *Accounts
}

var databases = []database{
	{"PostgreSQL", openPostgres, PostgreSQL},
	{"MySQL, MariaDB", func(t *testing.T) *sql.DB { return openMariaDB(t, "") }, MySQL},
	{"SQLite", openSQLite, SQLite},
}

// foundRows is MariaDB set to count matched rows, as the other databases do, instead of
// changed rows.
var foundRows = database{
	"MariaDB with clientFoundRows",
	func(t *testing.T) *sql.DB { return openMariaDB(t, "?clientFoundRows=true") },
	MySQL,
}

// onEach runs a test on each database, with one account, alice, whose balance is 100.
func onEach(t *testing.T, test func(t *testing.T, accounts *Accounts)) {
	for _, d := range append(databases, foundRows) {
		t.Run(d.name, func(t *testing.T) {
			db := d.open(t)
			createTable(t, db)
			test(t, d.accounts(db))
		})
	}
}

func createTable(t *testing.T, db *sql.DB) {
	t.Helper()
	createOldTable(t, db)
	_, err := db.Exec(Migration)
	require.NoError(t, err)
}

// createOldTable creates the table without the fence column.
func createOldTable(t *testing.T, db *sql.DB) {
	t.Helper()
	for _, statement := range []string{
		`DROP TABLE IF EXISTS account`, // The tests share one server.
		`CREATE TABLE account (id VARCHAR(100) PRIMARY KEY, balance BIGINT NOT NULL)`,
		`INSERT INTO account (id, balance) VALUES ('alice', 100)`,
	} {
		_, err := db.Exec(statement)
		require.NoError(t, err)
	}
}

func openPostgres(t *testing.T) *sql.DB {
	return open(t, "pgx", "host="+postgres.start(t)+" user=postgres dbname=postgres")
}

func openMariaDB(t *testing.T, options string) *sql.DB {
	server := "root@unix(" + filepath.Join(mariadb.start(t), "socket") + ")/"
	_, err := open(t, "mysql", server).Exec(`CREATE DATABASE IF NOT EXISTS bank`)
	require.NoError(t, err)
	return open(t, "mysql", server+"bank"+options)
}

func openSQLite(t *testing.T) *sql.DB {
	const pragmas = "?_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)"
	return open(t, "sqlite", "file:"+filepath.Join(t.TempDir(), "db")+pragmas)
}

func open(t *testing.T, driver, source string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}
