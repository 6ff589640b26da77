package sqlfence

import (
	"database/sql"
	"os"
	"path/filepath"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/lock/lock/internal/redistest"
)

func TestMain(m *testing.M) { os.Exit(redistest.Main(m)) }

// database is a database that the tests run on.
type database struct {
	name     string
	driver   string
	source   func(t *testing.T) string
	accounts func(*sql.DB) *Accounts
}

var databases = []database{
	{"PostgreSQL", "pgx", postgresSource, func(db *sql.DB) *Accounts { return NewPostgreSQL(db, time.Minute) }},
	{"MariaDB", "mysql", mariadbSource, MySQL},
	{"MariaDB with clientFoundRows", "mysql", foundRowsSource, MySQL},
	{"SQLite", "sqlite", sqliteSource, SQLite},
}

// onEach runs a test on each database, with one account, alice, whose balance is 100.
func onEach(t *testing.T, test func(t *testing.T, accounts *Accounts)) {
	for _, d := range databases {
		t.Run(d.name, func(t *testing.T) {
			db := open(t, d.driver, d.source(t))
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

func postgresSource(t *testing.T) string {
	return "host=" + filepath.Dir(redistest.SharedPostgres(t).Socket) + " user=postgres dbname=postgres"
}

func mariadbSource(t *testing.T) string {
	server := "root@unix(" + redistest.SharedMariaDB(t).Socket + ")/"
	_, err := open(t, "mysql", server).Exec(`CREATE DATABASE IF NOT EXISTS bank`)
	require.NoError(t, err)
	return server + "bank"
}

// foundRowsSource makes MariaDB count matched rows, as the other databases do,
// instead of changed rows.
func foundRowsSource(t *testing.T) string { return mariadbSource(t) + "?clientFoundRows=true" }

func sqliteSource(t *testing.T) string {
	const pragmas = "?_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)"
	return "file:" + filepath.Join(t.TempDir(), "db") + pragmas
}

func open(t *testing.T, driver, source string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}
