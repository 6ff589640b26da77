package clienttest_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// redisPy drives redis-py's Lock. It reads "acquire" or "release" lines and
// prints each result.
const redisPy = `
import sys, redis
client = redis.Redis(host=sys.argv[1], port=int(sys.argv[2]))
lock = redis.lock.Lock(client, sys.argv[3], timeout=60, blocking=False)
for line in sys.stdin:
    try:
        if line.strip() == "acquire":
            print(lock.acquire(), flush=True)
        else:
            lock.release()
            print("released", flush=True)
    except redis.exceptions.LockError as e:
        print(type(e).__name__, flush=True)
`

func TestMutualExclusionWithRedisPy(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	const name = "interop"
	ask := startRedisPy(t, server.Addr(), "lock:"+name)
	l := lock.New(server.Client(t))

	ours, err := l.TryAcquire(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, "False", ask("acquire"))
	require.Equal(t, "LockError", ask("release"))
	require.True(t, ours.Valid())
	testenv.Release(t, ours)

	require.Equal(t, "True", ask("acquire"))
	_, err = l.TryAcquire(t.Context(), name)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.NoError(t, ours.Release(t.Context()), "a repeated release has no effect")
	require.Equal(t, "released", ask("release"), "its lock was not harmed")

	ours, err = l.TryAcquire(t.Context(), name)
	require.NoError(t, err)
	testenv.Release(t, ours)

	require.Equal(t, "True", ask("acquire"))
	rdb := server.Client(t)
	require.NoError(t, rdb.Del(t.Context(), "lock:"+name).Err()) // its lease runs out
	ours, err = l.TryAcquire(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, "LockNotOwnedError", ask("release"))
	require.NoError(t, ours.Extend(t.Context(), time.Minute), "ours was not harmed either")
	testenv.Release(t, ours)
}

// startRedisPy runs redisPy on key. The returned function sends a line and
// returns the result.
func startRedisPy(t *testing.T, addr, key string) (ask func(string) string) {
	t.Helper()
	host, port, err := net.SplitHostPort(addr)
	require.NoError(t, err)
	cmd := exec.Command(redistest.RedisPy(t), "-c", redisPy, host, port, key)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = stdin.Close()
		_ = cmd.Wait()
	})
	answers := bufio.NewReader(stdout)
	return func(question string) string {
		t.Helper()
		_, err := fmt.Fprintln(stdin, question)
		require.NoError(t, err)
		line, err := answers.ReadString('\n')
		if err != io.EOF {
			require.NoError(t, err)
		}
		return strings.TrimSpace(line)
	}
}

// busyRedisPy takes redis-py's Lock again and again, as its documentation shows
// it.
const busyRedisPy = `
import sys, time, redis
client = redis.Redis(host=sys.argv[1], port=int(sys.argv[2]))
print("ready", flush=True)
while True:
    with client.lock(sys.argv[3], timeout=2):
        time.sleep(0.01)
`

// redis-py publishes nothing on release, and these clients reacquire at once.
func TestAcquireCompetesWithBusyRedisPy(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	host, port, err := net.SplitHostPort(server.Addr())
	require.NoError(t, err)
	python := redistest.RedisPy(t)
	for range 4 {
		cmd := exec.Command(python, "-c", busyRedisPy, host, port, "lock:n")
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		})
		_, err = bufio.NewReader(out).ReadString('\n')
		require.NoError(t, err)
	}
	l := lock.New(server.Client(t))
	var longest time.Duration
	for range 20 {
		start := time.Now()
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		longest = max(longest, time.Since(start))
	}
	require.Less(t, longest, 30*time.Second, "a poll must hit the gap between two holders")
}
