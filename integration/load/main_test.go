// Package load_test tests many held locks, many waiters and many cycles against a real
// server with faults. The default sizes suit every test run; -full selects 100,000 locks,
// 10,000 waiters and a million cycles, and takes hours:
//
//	go -C integration test -v -timeout 0 ./load -full
package load_test

import (
	"context"
	"flag"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

var full = flag.Bool("full", false, "run at the documented size: minutes per test, nearly two hours for the leak test")

func TestMain(m *testing.M) {
	redis.SetLogger(&logging.VoidLogger{}) // go-redis logs every refused connection
	flag.Parse()
	os.Exit(redistest.Main(m))
}

// size returns large under -full, and small otherwise.
func size[T any](small, large T) T {
	if *full {
		return large
	}
	return small
}

// within returns a context with a timeout, which outlives the test's own context.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), d)
	t.Cleanup(cancel)
	return ctx
}

// eventually polls for a condition that no event signals.
func eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	for ctx := within(t, 30*time.Second); !is(); time.Sleep(5 * time.Millisecond) {
		require.NoError(t, ctx.Err(), what)
	}
}

func heap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the second cycle empties sync.Pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// clientCPU returns the CPU time of this process.
func clientCPU() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// info returns the number after a name such as "used_cpu_sys:" in INFO, or zero if the
// name is absent.
func info(ctx context.Context, rdb *redis.Client, section, name string) (float64, error) {
	text, err := rdb.Info(ctx, section).Result()
	if err != nil {
		return 0, err
	}
	found := regexp.MustCompile(regexp.QuoteMeta(name) + `([0-9.]+)`).FindStringSubmatch(text)
	if found == nil {
		return 0, nil
	}
	return strconv.ParseFloat(found[1], 64)
}

func mustInfo(t *testing.T, rdb *redis.Client, section, name string) float64 {
	t.Helper()
	f, err := info(t.Context(), rdb, section, name)
	require.NoError(t, err)
	return f
}

func serverCPU(t *testing.T, rdb *redis.Client) time.Duration {
	t.Helper()
	seconds := mustInfo(t, rdb, "cpu", "used_cpu_user:") + mustInfo(t, rdb, "cpu", "used_cpu_sys:")
	return time.Duration(seconds * float64(time.Second))
}

// about describes the date, server and machine, to go with logged figures.
func about(t *testing.T, rdb *redis.Client) string {
	t.Helper()
	text, err := rdb.Info(t.Context(), "server").Result()
	require.NoError(t, err)
	version := regexp.MustCompile(`redis_version:(\S+)`).FindStringSubmatch(text)
	require.NotNil(t, version)
	return time.Now().Format("2006-01-02") + ", Redis " + version[1] + ", " + strconv.Itoa(runtime.NumCPU()) + " cores"
}

// lockKeys returns the existing lock keys.
func lockKeys(t *testing.T, rdb *redis.Client) []string {
	t.Helper()
	var left []string
	ctx := within(t, time.Minute)
	all := rdb.Scan(ctx, 0, "lock:*", 1000).Iterator()
	//lint:ignore SA1019 Err is checked after the loop.
	for all.Next(ctx) {
		//lint:ignore SA1019 It pairs with Next.
		left = append(left, all.Val())
	}
	require.NoError(t, all.Err())
	return left
}

// contextTimeout makes a client honor context deadlines.
func contextTimeout(o *redis.Options) { o.ContextTimeoutEnabled = true }
