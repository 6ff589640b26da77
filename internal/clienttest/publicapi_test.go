package clienttest_test

import (
	"context"
	"go/parser"
	"go/token"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/semaphore"
)

// The test parses files, so it covers every module and operating system.
func TestImportsExcludeUnsafe(t *testing.T) {
	const root = "../.."
	files := 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Name() == "integration" || entry.Name() == "vendor":
			return fs.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		require.NoError(t, err)
		for _, spec := range file.Imports {
			require.NotEqual(t, `"unsafe"`, spec.Path.Value, path)
		}
		files++
		return nil
	})
	require.NoError(t, err)
	require.Greater(t, files, 50)
}

func TestNewWarnsWithoutPipelinePool(t *testing.T) {
	for size, want := range map[int]int{-1: 4, 0: 0} {
		var nodes []redis.UniversalClient
		for _, addr := range []string{"a:1", "b:1", "c:1"} { // labels; the dialer is in memory
			nodes = append(nodes, redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
				o.Addr, o.PipelinePoolSize = addr, size
			}))
		}
		var log testenv.LogBuffer
		logger := lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
		lock.New(nodes[0], logger).With(lock.WithFencing())
		lock.New(&houseClient{nodes[0]}, logger)
		semaphore.New(nodes[0], 2, logger)
		redlock.New(nodes, logger)
		require.Equal(t, want, strings.Count(log.String(), "PipelinePoolSize"))
	}
}

func TestWaitIncludesProbes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var probes atomic.Int64
		w.Client.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
			if cmd.Name() == "pttl" {
				probes.Add(1)
				defer probes.Add(-1)
			}
			return send()
		}))
		l := w.Locker(t)
		warm(t, w, 5)
		w.Proxy.HalfOpen()
		require.NoError(t, l.RaiseFence(t.Context(), "n", 1)) // leaves no cleanup to wait for
		require.Positive(t, probes.Load())
		testenv.Settle(t, l)
		require.Zero(t, probes.Load())
	})
}

// Real time, because go-redis shares its pool timers between synctest bubbles.
func TestRenewWithMainPoolExhausted(t *testing.T) {
	renewWithoutMainPool(t, time.Minute)
}

func TestRenewAfterPoolTimeout(t *testing.T) {
	renewWithoutMainPool(t, 100*time.Millisecond)
}

func renewWithoutMainPool(t *testing.T, poolTimeout time.Duration) {
	testenv.SkipIfShort(t, "waits for seconds of real time")
	t.Parallel()
	const ttl = 3 * time.Second
	rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
		o.PoolSize, o.PoolTimeout = 1, poolTimeout
	})
	lk := testenv.Acquire(t, lock.New(rdb, lock.WithTTL(ttl)), "n")
	conn := rdb.Conn()
	require.NoError(t, conn.Ping(t.Context()).Err())
	select {
	case <-lk.Context().Done():
		t.Error(context.Cause(lk.Context()))
	case <-time.After(2 * ttl):
	}
	require.NoError(t, conn.Close())
	testenv.Release(t, lk)
}
