package main

import (
	"context"
	"crypto/sha1"
	"fmt"
	"os"
	"path"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const root = "../../.."

func TestOutputHasTheHashThatTheLibrarySends(t *testing.T) {
	for _, pkg := range []string{".", "rwlock", "semaphore"} {
		t.Run(pkg, func(t *testing.T) {
			var sent sync.Map // from a script's name to its hash
			rdb := redistest.MiniClient(t, redistest.Mini(t))
			rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if cmd.Name() == "evalsha" {
					hash := cmd.Args()[1].(string)
					sent.Store(script.NameOf(hash), hash)
				}
				return send()
			}))

			ctx, names := t.Context(), []string{"acquire", "inspect", "break", "pass"}
			l := lock.New(rdb)
			switch pkg {
			case "rwlock":
				_, l = rwlock.New(rdb)
			case "semaphore":
				l, names = semaphore.New(rdb, 1), append(names, "resize")
				require.NoError(t, semaphore.Resize(ctx, rdb, "other", 2))
			}
			l = l.With(lock.WithFencing(), lock.WithTTL(time.Minute))
			lk := testenv.Must(l.TryAcquire(ctx, "job"))
			require.NoError(t, l.Break(ctx, "job", "test"))
			testenv.Release(t, lk)
			testenv.Settle(t, l)

			for _, name := range names {
				hash, _ := sent.Load(name)
				text := testenv.Must(load(root, path.Join(pkg, name)))
				require.Equal(t, hash, fmt.Sprintf("%x", sha1.Sum([]byte(text))), name)
			}
		})
	}
}

func TestUnknownNameListsTheScripts(t *testing.T) {
	for _, name := range []string{"", "resize", "lib/value", "enter.lua"} {
		_, err := load(root, name)
		require.ErrorContains(t, err, fmt.Sprintf("no script is named %q", name))
		for _, known := range []string{"enter", "rwlock/renew", "semaphore/resize"} {
			require.ErrorContains(t, err, "\n  "+known+"\n")
		}
	}
}

func TestEveryScriptIsWrittenToEmptyDirectory(t *testing.T) {
	dir := t.TempDir()
	require.ErrorContains(t, run(root, "pass", dir), "takes no name")
	require.NoError(t, run(root, "", dir))
	scripts := testenv.Must(loadAll(root))
	require.Contains(t, scripts, "rwlock/pass")
	for name, text := range scripts {
		require.Equal(t, text, string(testenv.Must(os.ReadFile(path.Join(dir, name+".lua")))), name)
	}
	require.ErrorContains(t, run(root, "", dir), "is not empty")
}

func TestWrongDirectoryIsReported(t *testing.T) {
	_, err := load(t.TempDir(), "acquire")
	require.ErrorContains(t, err, "repository's root")
}
