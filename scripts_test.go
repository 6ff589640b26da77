package lock_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/testenv"
)

func TestScriptsReloadAfterFlushOnEveryPath(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	flush := func() { require.NoError(t, rdb.ScriptFlush(t.Context()).Err()) }
	l := lock.New(server.Client(t), lock.WithFencing(), lock.WithTTL(600*time.Millisecond))
	lk := testenv.Acquire(t, l, "n")
	flush()
	first := lk.Deadline()
	renewed := func() bool { return lk.Deadline().After(first) }
	require.Eventually(t, renewed, 10*time.Second, 10*time.Millisecond)
	flush()
	require.NoError(t, lk.Extend(t.Context(), time.Minute))
	flush()
	testenv.Release(t, lk)
	require.Zero(t, rdb.Exists(t.Context(), "lock:n").Val())
	flush()
	testenv.Release(t, testenv.Acquire(t, l.With(lock.WithMinHold(time.Millisecond)), "n"))
}

// luaSources returns the text of every Lua file by its path.
func luaSources(t *testing.T) map[string]string {
	t.Helper()
	sources := map[string]string{}
	for _, dir := range []string{"lua", "lua/*", "*/lua", "*/lua/*"} {
		files := testenv.Must(filepath.Glob(dir + "/*.lua"))
		require.NotEmpty(t, files, dir)
		for _, file := range files {
			sources[filepath.ToSlash(file)] = string(testenv.Must(os.ReadFile(file)))
		}
	}
	return sources
}

// Cluster routing and key-prefix hooks need every key to come from KEYS. So a
// command's key must be a plain variable named as one, and such a variable may
// be assigned only from KEYS and never concatenated.
func TestScriptsBuildNoKeys(t *testing.T) {
	command := regexp.MustCompile(`redis\.p?call\('([A-Z]+)'(?:, ([^,)]+))?`)
	assignment := regexp.MustCompile(`\w_key(?:, \w+)* = ([^{].*)`)
	n := 0
	for file, text := range luaSources(t) {
		for _, match := range command.FindAllStringSubmatch(text, -1) {
			n++
			switch match[1] {
			case "TIME", "PUBSUB", "INFO": // no key
			case "SPUBLISH", "PUBLISH":
				require.Equal(t, "channel", match[2], file)
			default:
				require.Regexp(t, `^(\w+_|sem\.|rw\.)?key$`, match[2], file)
			}
		}
		for _, match := range assignment.FindAllStringSubmatch(text, -1) {
			require.Contains(t, match[1], "KEYS", file)
		}
		require.NotRegexp(t, `(key|KEYS\[\S+\]) \.\.|\.\. ([\w.]*key|KEYS)\b`, text, file)
	}
	require.Greater(t, n, 15)
}

func TestLuaFilesFollowConventions(t *testing.T) {
	rdb := redistest.Shared(t, redistest.Redis7).Client(t)
	for file, text := range luaSources(t) {
		require.NoError(t, rdb.ScriptLoad(t.Context(), text).Err(), "%s parses alone", file)
		if filepath.Base(filepath.Dir(file)) == "lua" { // a script, not an included file
			require.Regexp(t, `(?s)-- Keys[:,].*-- Arguments[:,].*-- Replies:.*-- Retry:`, text, file)
		}

		// script.Load removes comments without parsing. A "--" in a string would
		// leave that string unterminated.
		require.NotRegexp(t, `\[=*\[`, text, "%s has a block comment or long string", file)
		stripped := regexp.MustCompile(`--.*`).ReplaceAllString(text, "")
		require.NoError(t, rdb.ScriptLoad(t.Context(), stripped).Err(), file)
	}
}

func TestSemaphoreStorageDefinesSameFunctions(t *testing.T) {
	sources := luaSources(t)
	function := regexp.MustCompile(`(?m)^local function \w+\(`)
	n := 0
	for file, text := range sources {
		if strings.HasPrefix(file, "lua/storage/") {
			for _, declaration := range function.FindAllString(text, -1) {
				require.Contains(t, sources["semaphore/"+file], declaration, file)
				n++
			}
		}
	}
	require.Greater(t, n, 5)
}

// Clients in other languages send the calls of docs/protocol.md, and omit optional arguments.
func TestScriptsAcceptDocumentedCalls(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		const (
			key, queue, counter = "lock:job", "queue:{lock:job}", "fence:{lock:job}:job"
			token, owner        = "6f0b1c52-7d1e-8a43-9c55-0e2f4b7a9d10", " 1797555017 web-1"
			entry               = token + " 10000 1 clock 1797555017 5 web-1lock:job:{lock:job}:3fa85f64"
		)
		ctx, one, all := t.Context(), []string{key}, []string{key, queue, counter}
		run := func(name string, keys []string, args ...any) any {
			text := script.Load(name, os.DirFS(".")).AppendCommand(nil, true)[1].(string)
			return testenv.Must(rdb.Eval(ctx, text, keys, args...).Result())
		}
		requireHeldThenFreed := func(release string, keys []string, args ...any) {
			t.Helper()
			require.Equal(t, token+owner, rdb.Get(ctx, key).Val())
			require.EqualValues(t, 1, run("renew", one, token, 10000))
			require.NotEqual(t, int64(0), run(release, keys, append([]any{token, "3fa85f64", key}, args...)...))
			require.Zero(t, rdb.Exists(ctx, key).Val())
		}
		defer rdb.Del(ctx, counter)

		require.Equal(t, "0", run("acquire", one, token, 10000, owner))
		requireHeldThenFreed("release", one)

		require.Equal(t, "1", run("acquire", []string{key, counter}, token, 10000, owner, 1, "counter"))
		requireHeldThenFreed("pass", all)

		// A grace period of 0 means that no key is an epoch key.
		require.Equal(t, "0", run("acquire", one, token, 10000, owner, 0, "", "", "", 0))
		require.EqualValues(t, 1, run("renew", one, token, 10000, 0, owner))
		require.IsType(t, []any{}, run("prolong", one, token, 10000, key, "", 0, 0, "", 0, owner))
		require.EqualValues(t, 0, run("release", one, "other", "3fa85f64", key, 0, 10000))
		require.EqualValues(t, 0, run("hold", one, "other", "3fa85f64", key, 10000, ":done", 0, 10000))
		requireHeldThenFreed("pass", all, "", "", "", 0, 10000)
		require.Equal(t, "1", rdb.Get(ctx, counter).Val())

		fence := run("enter", all, token, 10000, entry, "new", "clock", 1, "", owner)
		require.Equal(t, rdb.Get(ctx, counter).Val(), fence)
		require.Equal(t, []any{fence}, run("enter", all, token, 10000, entry, "again", "clock", 1, "", owner))
		requireHeldThenFreed("pass", all, "", "")
	})
}
