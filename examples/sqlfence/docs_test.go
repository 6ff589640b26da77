package sqlfence

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	// sqlBlock matches an SQL block in Markdown. If the block is not for all
	// databases, its first line is a comment that names them.
	sqlBlock    = regexp.MustCompile("(?s)```sql\n(?:-- ([^\n]+)\n)?(.*?);\n```")
	placeholder = regexp.MustCompile(`:(id|balance|fence)\b|\$\d`)
)

// The guide shows the very statements that the other tests run.
func TestGuideStatements(t *testing.T) {
	guide, err := os.ReadFile("../../docs/fencing.md")
	require.NoError(t, err)
	require.Contains(t, string(guide), "`"+postgresStatements.firstWrite+"`")

	for name, s := range map[string]*statements{
		"PostgreSQL": postgresStatements, "MySQL": mysqlStatements, "SQLite": sqliteStatements,
	} {
		var shown []string
		for _, block := range sqlBlock.FindAllStringSubmatch(string(guide), -1) {
			if block[1] == "" || strings.Contains(block[1], name) {
				shown = append(shown, block[2])
			}
		}
		var limitIdle string
		if s == postgresStatements {
			limitIdle = NewPostgreSQL(nil, 10*time.Second).limitIdle
		}
		tested := []string{Migration, s.firstMark, s.read, s.laterWrite, limitIdle, s.firstMark, s.laterMark}
		tested = slices.DeleteFunc(tested, func(statement string) bool { return statement == "" })
		require.Equal(t, normalize(tested), normalize(shown), name)
	}
}

func normalize(statements []string) string {
	return placeholder.ReplaceAllString(strings.Join(statements, ";\n"), "?")
}
