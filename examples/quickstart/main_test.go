package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/lock/lock/internal/redistest"
)

// mainVariable makes the test binary run main, as the command would.
const mainVariable = "QUICKSTART_TEST_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(taskVariable) != "" || os.Getenv(mainVariable) != "" {
		main()
	}
	goleak.VerifyTestMain(m)
}

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes seconds of real time")
	}
}

// quickstart calls run and returns its output.
func quickstart(ctx context.Context, url string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = run(ctx, args, url, &out, &errs)
	return code, out.String(), errs.String()
}

// requireAllParts checks that the output reports every part, with its figures.
func requireAllParts(t *testing.T, stdout string) {
	t.Helper()
	for _, pattern := range []string{
		`\d+ transfers in .* (\d|-).* (is missing|appeared from nowhere)\.\n`,
		`\d+ transfers in [^\n]* 2000\.00 in all\.\n   Not a cent is missing`,
		// On a busy machine this part is repeated, with higher fences.
		`A's context is cancelled: lock: hold "ledger": `,
		`B has the lock, with fence \d+.*refused, lock: write [^\n]*stale`,
		`A was notified \d+\.\d ms before B acquired the lock\.\n\n4\. `,
		`FLUSHALL.*B is refused: [^\n]*grace period.*B is refused: [^\n]*held`,
		`FLUSHALL.*restored its key`,
		`never lost it\.\n\nAll checks passed`,
	} {
		require.Regexp(t, regexp.MustCompile("(?s)"+pattern), stdout)
	}
}

func TestRunOnEmbeddedServer(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	code, stdout, stderr := quickstart(t.Context(), "")
	require.Zero(t, code, stdout+stderr)
	assert.Empty(t, stderr)
	assert.Contains(t, stdout, "4 goroutines")
	requireAllParts(t, stdout)
}

func TestRunOnRealServer(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	srv := redistest.Start(t, redistest.Redis7)
	rdb := srv.Client(t)
	require.NoError(t, rdb.MSet(t.Context(), "lock:transfers", "mine", "alice", "mine").Err())

	code, stdout, stderr := quickstart(t.Context(), "redis://"+srv.Addr())
	require.Zero(t, code, stdout+stderr)
	assert.Empty(t, stderr)
	assert.Contains(t, stdout, "4 processes")
	requireAllParts(t, stdout)
	keys, err := rdb.Keys(t.Context(), "*").Result()
	require.NoError(t, err)
	assert.ElementsMatch(t, []string{"lock:transfers", "alice"}, keys, "the user's own keys, and no others")
}

func TestRunWithPasswordAndDatabase(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	srv := redistest.Start(t, redistest.Redis7, "--requirepass", "s3cret")
	url := "redis://:s3cret@" + srv.Addr() + "/5"
	code, stdout, stderr := quickstart(t.Context(), url, "-workers", "2", "-transfers", "40")
	require.Zero(t, code, stdout+stderr)
	requireAllParts(t, stdout)
	assert.NotContains(t, stdout, "s3cret")

	code, _, stderr = quickstart(t.Context(), "redis://:wr0ng@"+srv.Addr())
	require.Equal(t, 1, code)
	requireOneLine(t, stderr)
	assert.NotContains(t, stderr, "wr0ng")
}

// startMiniredis starts a server that the test can inspect. A run with its URL uses
// worker processes.
func startMiniredis(t *testing.T) (m *miniredis.Miniredis, url string) {
	t.Helper()
	m = miniredis.NewMiniRedis()
	m.ClockTTL(true)
	require.NoError(t, m.Start())
	t.Cleanup(m.Close)
	return m, "redis://" + m.Addr()
}

func TestRunInterrupted(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for when, text := range map[string]string{
		"while money is moved": "1. Without", "under the lock": "2. With", "while A is cut off": "Redis hangs",
		"after the flush": "FLUSHALL",
	} {
		t.Run(when, func(t *testing.T) {
			m, url := startMiniredis(t)
			cmd := exec.Command(os.Args[0])
			cmd.Env = append(os.Environ(), mainVariable+"=1", "REDIS_URL="+url)
			stdout, err := cmd.StdoutPipe()
			require.NoError(t, err)
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			require.NoError(t, cmd.Start())
			readUntil(t, stdout, text)
			require.Eventually(t, func() bool { return len(m.Keys()) > 0 }, 10*time.Second, time.Millisecond)
			require.NoError(t, cmd.Process.Signal(os.Interrupt))
			begin := time.Now()
			_, _ = io.Copy(io.Discard, stdout)

			exit := new(exec.ExitError)
			require.ErrorAs(t, cmd.Wait(), &exit)
			assert.Equal(t, 1, exit.ExitCode(), stderr.String())
			assert.Contains(t, stderr.String(), "quickstart: stopped: ")
			requireOneLine(t, stderr.String())
			assert.Less(t, time.Since(begin), 4*time.Second)
			assert.Empty(t, m.Keys())
		})
	}
}

func readUntil(t *testing.T, r io.Reader, text string) {
	t.Helper()
	var seen strings.Builder
	buf := make([]byte, 256)
	for !strings.Contains(seen.String(), text) {
		n, err := r.Read(buf)
		seen.Write(buf[:n])
		require.NoError(t, err, "%q was not printed: %s", text, &seen)
	}
}

func TestStartProcessReportsWorkerError(t *testing.T) {
	m, url := startMiniredis(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	srv, err := connect(ctx, url)
	require.NoError(t, err)
	defer srv.close()
	m.SetError("ERR out of order")
	err = startProcess(ctx, task{Prefix: "x", Transfers: 1}, url, io.Discard)
	require.ErrorContains(t, err, "exit status 1: ERR out of order")
}

func TestRunWithUnreachableServer(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	closed := l.Addr().String()
	require.NoError(t, l.Close())
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never replies
	require.NoError(t, err)
	defer silent.Close()

	for url, want := range map[string]string{
		"redis://" + closed:                   "can't reach Redis at " + closed,
		"redis://" + silent.Addr().String():   "can't reach Redis at " + silent.Addr().String(),
		"http://localhost":                    "REDIS_URL: redis: invalid URL scheme: http",
		"redis://:s3cret/s3cret@localhost:1x": "REDIS_URL: not redis://[user:password@]host:port[/db]",
		"localhost:6379":                      "REDIS_URL: ",
	} {
		begin := time.Now()
		code, stdout, stderr := quickstart(t.Context(), url)
		assert.Equal(t, 1, code, url)
		assert.Empty(t, stdout)
		assert.Contains(t, stderr, want)
		assert.NotContains(t, stderr, "s3cret")
		requireOneLine(t, stderr)
		assert.Less(t, time.Since(begin), 5*time.Second, url)
	}
}

func requireOneLine(t *testing.T, text string) {
	t.Helper()
	require.Equal(t, 1, strings.Count(text, "\n"), text)
	require.True(t, strings.HasPrefix(text, "quickstart: "), text)
}

func TestRunHelpAndInvalidFlags(t *testing.T) {
	code, stdout, stderr := quickstart(t.Context(), "", "-h")
	assert.Zero(t, code)
	assert.Empty(t, stdout)
	for _, text := range []string{"REDIS_URL", "-workers", "-transfers", "-seed"} {
		assert.Contains(t, stderr, text)
	}
	for _, args := range [][]string{{"-workers", "1"}, {"-transfers", "0"}, {"-workers", "x"}, {"-nope"}, {"more"}} {
		code, stdout, stderr := quickstart(t.Context(), "", args...)
		assert.Equal(t, 2, code, args)
		assert.Empty(t, stdout)
		assert.NotEmpty(t, stderr)
	}
}

func TestWithLockDetectsWrongBalances(t *testing.T) {
	d := newDemo(t)
	// Overwrite a balance without acquiring the lock.
	ctx, cancel := context.WithCancel(t.Context())
	stolen := make(chan struct{})
	go func() {
		defer close(stolen)
		for ctx.Err() == nil {
			d.rdb.Set(ctx, d.prefix+accounts[0], 1, 0)
		}
	}()
	err := d.withLock(ctx)
	cancel()
	<-stolen
	require.ErrorContains(t, err, "with the lock Alice and Bob should have")
}

func newDemo(t *testing.T) *demo {
	t.Helper()
	srv, err := connect(t.Context(), "")
	require.NoError(t, err)
	t.Cleanup(srv.close)
	rdb := srv.client()
	t.Cleanup(func() { rdb.Close() })
	conf := config{workers: 4, transfers: 10, seed: 1}
	return &demo{config: conf, out: io.Discard, server: srv, rdb: rdb, prefix: "{t}:"}
}

func TestExpectedMatchesSerialRun(t *testing.T) {
	d := newDemo(t)
	b := bank{d.rdb, d.prefix}
	require.NoError(t, b.open(t.Context()))
	for w := range d.workers {
		task := task{Prefix: d.prefix, Seed: d.seed, Worker: w, Transfers: d.transfers}
		require.NoError(t, task.run(t.Context(), d.rdb, io.Discard))
	}
	balances, err := b.balances(t.Context())
	require.NoError(t, err)
	assert.Equal(t, expected(d.seed, d.workers, d.transfers), balances)
	assert.NotEqual(t, opening, balances[0])
	assert.Equal(t, 2*opening, balances[0]+balances[1])
}

func TestCents(t *testing.T) {
	for c, want := range map[cents]string{0: "0.00", 5: "0.05", 1999_42: "1999.42", -58: "-0.58", -100_01: "-100.01"} {
		assert.Equal(t, want, c.String())
	}
}

func TestProxyPartitionAndHeal(t *testing.T) {
	m, _ := startMiniredis(t)
	link, err := newProxy("tcp", m.Addr())
	require.NoError(t, err)
	defer link.Close()
	rdb := redis.NewClient(&redis.Options{Addr: link.Addr(), MaxRetries: -1, ContextTimeoutEnabled: true})
	defer rdb.Close()
	require.NoError(t, rdb.Ping(t.Context()).Err())

	link.Partition()
	link.Partition()
	replied := make(chan error, 1)
	go func() { replied <- rdb.Ping(t.Context()).Err() }()
	select {
	case err := <-replied:
		require.Fail(t, "a reply crossed the partition", "%v", err)
	case <-time.After(50 * time.Millisecond):
	}
	link.Heal()
	require.NoError(t, <-replied)

	link.Partition()
	link.Close() // must not hang
	require.Error(t, rdb.Ping(t.Context()).Err())
}
