package sqlfence

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// sqlBlock matches an SQL block in Markdown. Its first line is a comment that names the
// database.
var sqlBlock = regexp.MustCompile("(?s)```sql\n(?:-- ([^\n]+)\n)?(.*?)```")

// readGuide returns the statements in docs/fencing.md, by database and first word.
func readGuide(t *testing.T) map[string]map[string]string {
	t.Helper()
	text, err := os.ReadFile("../../docs/fencing.md")
	require.NoError(t, err)
	guide := make(map[string]map[string]string)
	for _, d := range databases {
		guide[d.name] = make(map[string]string)
	}
	for _, match := range sqlBlock.FindAllStringSubmatch(string(text), -1) {
		name, statement := match[1], match[2]
		require.Contains(t, guide, name, "the first line has to name a database:\n%s", statement)
		verb, _, _ := strings.Cut(statement, " ")
		require.NotContains(t, guide[name], verb, "expected one statement of each kind per database")
		guide[name][verb] = statement
	}
	return guide
}

// The guide's statements replace the example's, and must behave the same.
func TestGuideStatements(t *testing.T) {
	guide := readGuide(t)
	for _, d := range databases {
		t.Run(d.name, func(t *testing.T) {
			statements := guide[d.name]
			require.Len(t, statements, 3, "this test runs ALTER, UPDATE and INSERT")
			db := d.open(t)
			createOldTable(t, db)
			_, err := db.Exec(statements["ALTER"])
			require.NoError(t, err)
			accounts := d.accounts(db)
			accounts.sql.update = statements["UPDATE"]
			accounts.sql.upsert = statements["INSERT"]
			requireFenced(t, accounts)
		})
	}
}

// requireFenced checks Write and Put on an existing row and on a missing one.
func requireFenced(t *testing.T, a *Accounts) {
	t.Helper()
	ctx := t.Context()
	requireRow(t, a, "alice", 100, 0)
	require.ErrorIs(t, a.Write(ctx, "bob", 1, 8), ErrNoAccount)
	require.NoError(t, a.Put(ctx, "bob", 1, 8))
	for _, id := range []string{"alice", "bob"} {
		require.NoError(t, a.Write(ctx, id, 2, 8))
		require.NoError(t, a.Write(ctx, id, 3, 8), "a holder may write more than once")
		require.ErrorIs(t, a.Write(ctx, id, 4, 7), lock.ErrStale)
		require.ErrorIs(t, a.Put(ctx, id, 4, 7), lock.ErrStale)
		_, err := a.db.Exec(a.sql.upsert, id, 4, 7) // as Put, but nothing is rolled back
		require.NoError(t, err)
		requireRow(t, a, id, 3, 8)
		require.NoError(t, a.Put(ctx, id, 5, 8), "a holder may write more than once")
		require.NoError(t, a.Put(ctx, id, 6, 9))
		requireRow(t, a, id, 6, 9)
	}
}
