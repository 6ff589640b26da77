package guides

import (
	"fmt"
	"io/fs"
	"net"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const counterScript = "../../examples/delete-idle-counters.sh"

// runCleanup requires a command's exit status, and returns its output.
func runCleanup(t *testing.T, status int, program string, args ...string) string {
	t.Helper()
	redistest.Program(t, "redis-cli", "redis-tools")
	cmd := exec.CommandContext(t.Context(), program, args...)
	out, err := cmd.CombinedOutput()
	require.Equal(t, status, cmd.ProcessState.ExitCode(), "%v\n%s", err, out)
	return string(out)
}

// requireCleaned runs the script with an idle time of a day.
func requireCleaned(t *testing.T, server *redistest.Server, prefix string, deleted int) {
	t.Helper()
	out := runCleanup(t, 0, counterScript, prefix, "86400", "-u", "redis://"+server.Addr())
	require.Equal(t, fmt.Sprintln("counters deleted:", deleted), out, "prefix %q", prefix)
}

func fenceAgo(d time.Duration) int64 { return time.Now().Add(-d).UnixMicro() }

// setIdle gives keys a fence that is just over a day old, and returns it.
func setIdle(t *testing.T, rdb redis.UniversalClient, keys ...string) lock.Fence {
	t.Helper()
	fence, pipe := fenceAgo(24*time.Hour+time.Minute), rdb.Pipeline()
	for _, key := range keys {
		pipe.Set(t.Context(), key, fence, 0)
	}
	_, err := pipe.Exec(t.Context())
	require.NoError(t, err)
	return lock.Fence(fence)
}

func orderCounters(n int) (keys []string) {
	for i := range n {
		keys = append(keys, schema.FenceKey("app:", fmt.Sprint("order:", i)))
	}
	return keys
}

// fromFile returns what pattern captures in its only match in a file of the repository.
func fromFile(t *testing.T, path, pattern string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, path)
	require.NoError(t, err)
	found := captures(regexp.MustCompile(pattern), string(text))
	require.Len(t, found, 1)
	return found[0]
}

// requireCrontabLineWorks runs the guide's line with the script's permissions, on
// more counters than one step of SCAN returns.
func requireCrontabLineWorks(t *testing.T, rdb redis.UniversalClient, servers ...*redistest.Server) {
	t.Helper()
	rules := strings.ReplaceAll(fromFile(t, "examples/delete-idle-counters.sh", "`(~PREFIX[^`]+)`"), "PREFIX", "app:")
	rules += " +cluster|nodes +cluster|myid on >secret"
	for _, server := range servers {
		require.NoError(t, server.Client(t).ACLSetUser(t.Context(), "cron", strings.Fields(rules)...).Err())
	}
	setIdle(t, rdb, orderCounters(1200)...)
	line := strings.NewReplacer("/usr/local/bin", "../../examples", "127.0.0.1:6379", servers[0].Addr()).
		Replace(fromFile(t, "docs/fencing.md", `(?m)^\d+ \d+ \* \* \* (.+)$`))
	require.Contains(t, line, servers[0].Addr())
	out := runCleanup(t, 0, "sh", "-c", "REDISCLI_AUTH=secret "+line+" --user cron")
	require.Equal(t, "counters deleted: 1200\n", out)
	require.Zero(t, rdb.DBSize(t.Context()).Val())
}

// requireClaimsKeepCounters checks, for each form of key, that a counter stays
// for as long as its name is claimed.
func requireClaimsKeepCounters(t *testing.T, rdb redis.UniversalClient, server *redistest.Server) {
	t.Helper()
	ctx := t.Context()
	names := []string{"job", "{u1}:cart", "a{", "two\nlines", `"it's" \x41 $HOME %s`, "é\x00\xff", "fence:{a}:a"}
	for _, prefix := range []string{"", "app:", "{app}:", `a[*?]\ é:`} {
		locker := lock.New(rdb, lock.WithPrefix(prefix), lock.WithClockFencing())
		fences := map[string]lock.Fence{}
		for _, name := range names {
			_, err := locker.Claim(ctx, name, "token", time.Hour)
			require.NoError(t, err)
			fences[name] = setIdle(t, rdb, schema.FenceKey(prefix, name))
		}
		requireCleaned(t, server, prefix, 0)
		for _, name := range names {
			claim, err := locker.ExtendClaim(ctx, name, "token", time.Hour)
			require.NoError(t, err)
			require.Equal(t, fences[name], claim.Fence)
			require.NoError(t, locker.ReleaseClaim(ctx, name, "token"))
		}
		requireCleaned(t, server, prefix, len(names))
	}
}

func TestIdleCountersOnOneServer(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			server := redistest.Start(t, kind)
			requireCrontabLineWorks(t, server.Client(t), server)
			requireClaimsKeepCounters(t, server.Client(t), server)
		})
	}
}

func TestIdleCountersOfEachKindOfLock(t *testing.T) {
	ctx, server := t.Context(), redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	_, writer := rwlock.New(rdb, lock.WithClockFencing())
	for prefix, locker := range map[string]*lock.Locker{
		"":           lock.New(rdb, lock.WithClockFencing()),
		"semaphore:": semaphore.New(rdb, 2, lock.WithClockFencing()),
		"readwrite:": writer,
	} {
		held, err := locker.Acquire(ctx, "job")
		require.NoError(t, err)
		last := setIdle(t, rdb, schema.FenceKey(prefix, "job"))
		requireCleaned(t, server, prefix, 0)
		require.NoError(t, held.Release(ctx))
		requireCleaned(t, server, prefix, 1)

		held, err = locker.Acquire(ctx, "job")
		require.NoError(t, err)
		require.Greater(t, held.Fence(), last)
		require.NoError(t, held.Release(ctx))
	}
}

func TestIdleCountersSparesOtherKeys(t *testing.T) {
	ctx, server := t.Context(), redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	for name, fence := range map[string]int64{
		"recent": fenceAgo(23 * time.Hour), "ahead": fenceAgo(-time.Hour), "plain": 1, "highest plain": 1e15,
	} {
		require.NoError(t, lock.New(rdb).RaiseFence(ctx, name, lock.Fence(fence)))
	}
	for _, custom := range []string{"job", "a{", "a{}"} {
		_, counter := schema.DerivedKeys(custom)
		setIdle(t, rdb, counter)
	}
	setIdle(t, rdb, "fence:garden", schema.FenceMarkKey("fence:{a}:b"), schema.FenceKey("other:", "job"))
	require.NoError(t, rdb.HSet(ctx, schema.FenceKey("", "hash"), "a", "b").Err())
	requireCleaned(t, server, "", 0)
	requireCleaned(t, server, "*", 0)

	require.NoError(t, lock.New(rdb).RaiseFence(ctx, "oldest clock", 1e15+1))
	requireCleaned(t, server, "", 1)
}

func TestIdleCountersReportsErrors(t *testing.T) {
	ctx, server := t.Context(), redistest.Start(t, redistest.Redis7)
	rdb, url := server.Client(t), "redis://"+server.Addr()
	setIdle(t, rdb, orderCounters(1)...)
	for _, idle := range []string{"", "0", "-1", "1d"} {
		require.Contains(t, runCleanup(t, 64, counterScript, "app:", idle, "-u", url), "usage:")
	}
	failure := func(options ...string) string {
		return runCleanup(t, 1, counterScript, append([]string{"app:", "1", "-u", url}, options...)...)
	}
	require.Contains(t, failure("-n", "99"), "out of range")
	require.Contains(t, failure("--user", "cron", "--pass", "wrong"), "WRONGPASS")
	for command, message := range map[string]string{"info": "INFO", "scan": "cannot scan", "exists": "skipped"} {
		require.NoError(t, rdb.ACLSetUser(ctx, "cron", "on", ">secret", "~*", "+@all", "-"+command).Err())
		require.Contains(t, failure("--user", "cron", "--pass", "secret"), message)
	}
	requireCleaned(t, server, "app:", 1)
}

func TestIdleCountersOnCluster(t *testing.T) {
	ctx, cluster := t.Context(), redistest.StartCluster(t, redistest.Redis7, 3)
	rdb, source, target := cluster.Client(t), cluster.Servers[0], cluster.Servers[1]
	requireCrontabLineWorks(t, rdb, cluster.Servers...)
	requireClaimsKeepCounters(t, rdb, source)
	failure := func(t *testing.T, prefix string) string {
		return runCleanup(t, 1, counterScript, prefix, "86400", "-u", "redis://"+source.Addr())
	}

	t.Run("a held lock has migrated, and its counter has not", func(t *testing.T) {
		key, counter := schema.LockKey("", "job"), schema.FenceKey("", "job") // in a slot of source
		_, err := lock.New(rdb, lock.WithClockFencing()).Claim(ctx, "job", "", time.Hour)
		require.NoError(t, err)
		setIdle(t, rdb, counter)
		from, to, slot := source.Client(t), target.Client(t), schema.Slot(key)
		require.NoError(t, to.Do(ctx, "CLUSTER", "SETSLOT", slot, "IMPORTING", from.ClusterMyID(ctx).Val()).Err())
		require.NoError(t, from.Do(ctx, "CLUSTER", "SETSLOT", slot, "MIGRATING", to.ClusterMyID(ctx).Val()).Err())
		host, port, err := net.SplitHostPort(target.Addr())
		require.NoError(t, err)
		require.NoError(t, from.Migrate(ctx, host, port, key, 0, time.Minute).Err())

		require.Contains(t, failure(t, ""), "skipped some counters")
		require.NoError(t, from.Get(ctx, counter).Err())
	})
	t.Run("a node refuses the script", func(t *testing.T) {
		setIdle(t, rdb, orderCounters(30)...)
		require.NoError(t, target.Client(t).ACLSetUser(ctx, "default", "-cluster").Err())
		require.Contains(t, failure(t, "app:"), target.Addr())
		for _, server := range cluster.Servers {
			left, err := server.Client(t).Keys(ctx, "app:*").Result()
			require.NoError(t, err)
			require.Equal(t, server == target, len(left) > 0)
		}
	})
}
