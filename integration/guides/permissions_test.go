package guides

import (
	"io/fs"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

var setUser = regexp.MustCompile(`(?m)^ACL SETUSER svc (.+)$`)

// The conformance tests run with the table's rules, so the example must repeat
// them exactly.
func TestExampleUserFollowsTableAndCanLock(t *testing.T) {
	page, err := fs.ReadFile(repository, "docs/clients.md")
	require.NoError(t, err)
	commands := captures(setUser, string(page))
	table := strings.NewReplacer(`\|`, "|", "PREFIX", "app:").Replace(string(page))
	rows := []string{"Locks", "Wait queue", "Notifications", "Fencing"}
	require.Len(t, commands, 1+len(rows)) // the first one sets the password
	for i, row := range rows {
		require.Contains(t, table, "| "+row+" | `"+commands[1+i]+"` |")
	}

	server := redistest.Start(t, redistest.Redis7)
	admin := server.Client(t)
	for _, rules := range commands {
		args := []any{"ACL", "SETUSER", "svc"}
		for _, rule := range strings.Fields(rules) {
			args = append(args, rule)
		}
		require.NoError(t, admin.Do(t.Context(), args...).Err())
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), Username: "svc", Password: "PASSWORD"})
	t.Cleanup(func() { _ = rdb.Close() })
	locker := lock.New(rdb, lock.WithPrefix("app:"), lock.WithClockFencing())
	require.NoError(t, locker.TryDo(t.Context(), "n", succeed))
	require.NoError(t, locker.Wait(t.Context()))
}
