package clienttest_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A holder is a child process: this test binary, run again with these
// variables.
const (
	holderAddr = "LOCK_TEST_HOLDER_ADDR"
	holderTTL  = "LOCK_TEST_HOLDER_TTL"
)

// TestHolderProcess is the child's main function. It holds the lock "n" until
// SIGTERM. For each line of input it writes "child" to "value" with its fence,
// and prints the results of Valid and of that write.
func TestHolderProcess(t *testing.T) {
	addr := os.Getenv(holderAddr)
	if addr == "" {
		t.Skip("runs only as a child of another test")
	}
	TTL, err := time.ParseDuration(os.Getenv(holderTTL))
	require.NoError(t, err)
	rdb := redis.NewClient(&redis.Options{Addr: addr, ContextTimeoutEnabled: true})
	defer rdb.Close()
	l := lock.New(rdb, lock.WithTTL(TTL), lock.WithFencing())
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	err = l.Do(ctx, "n", func(ctx context.Context) error {
		lk, _ := lock.FromContext(ctx)
		fmt.Println("held")
		questions := make(chan struct{})
		go func() {
			for in := bufio.NewScanner(os.Stdin); in.Scan(); {
				questions <- struct{}{}
			}
		}()
		for {
			select {
			case <-questions:
			case <-ctx.Done():
				if !errors.Is(context.Cause(ctx), lock.ErrLost) {
					return nil
				}
				<-questions // the parent also queries a holder that has lost its lock
			}
			valid := lk.Valid()
			fmt.Println(valid, lk.Fence().Set(context.Background(), rdb, "value", "child"))
			if !valid {
				return nil
			}
		}
	})
	fmt.Println("ended", err)
}

// holder starts a child that holds the lock "n", and returns when it does.
func holder(
	t *testing.T, server *redistest.Server, TTL time.Duration,
) (cmd *exec.Cmd, ask func() string, line func() string) {
	t.Helper()
	cmd = exec.Command(os.Args[0], "-test.run=^TestHolderProcess$", "-test.timeout=2m")
	cmd.Env = append(os.Environ(), holderAddr+"="+server.Addr(), holderTTL+"="+TTL.String())
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	lines := bufio.NewScanner(stdout)
	line = func() string {
		t.Helper()
		require.True(t, lines.Scan())
		return strings.TrimSpace(lines.Text())
	}
	require.Equal(t, "held", line())
	return cmd, func() string {
		t.Helper()
		_, err := fmt.Fprintln(stdin)
		require.NoError(t, err)
		return line()
	}, line
}

func TestDoReleasesOnSIGTERM(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	cmd, _, line := holder(t, server, 20*time.Second)
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	start := time.Now()
	lk := testenv.Acquire(t, lock.New(server.Client(t)), "n")
	require.Less(t, time.Since(start), 10*time.Second, "well before the TTL")
	require.Equal(t, "ended <nil>", line(), "it had released before it exited")
	testenv.Release(t, lk)
}

func TestAcquireWaitsForTTLAfterHolderKilled(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	cmd, _, _ := holder(t, server, 2*time.Second)
	require.NoError(t, cmd.Process.Signal(syscall.SIGKILL))
	_ = cmd.Wait()
	start := time.Now() // before PTTL, whose reply may be late
	left := rdb.PTTL(t.Context(), "lock:n").Val()
	lk := testenv.Acquire(t, lock.New(rdb), "n")
	require.GreaterOrEqual(t, time.Since(start), left-10*time.Millisecond)
	require.Less(t, time.Since(start), left+5*time.Second)
	testenv.Release(t, lk)
}

func TestFrozenHolderDetectsLossAndIsFenced(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	cmd, ask, line := holder(t, server, time.Second)
	require.Equal(t, "true <nil>", ask())
	require.NoError(t, cmd.Process.Signal(redistest.SIGSTOP))
	lk := testenv.Acquire(t, lock.New(rdb, lock.WithFencing(), lock.WithTTL(time.Minute)), "n")
	require.NoError(t, lk.Fence().Set(t.Context(), rdb, "value", "next"))
	require.NoError(t, cmd.Process.Signal(redistest.SIGCONT))
	reply := ask()
	require.Contains(t, reply, "false", "Valid checks the clock")
	require.Contains(t, reply, "stale fence")
	require.Contains(t, line(), "lost")
	require.Equal(t, "next", rdb.Get(t.Context(), "value").Val())
	require.True(t, lk.Valid())
	require.NoError(t, lk.Extend(t.Context(), time.Minute), "untouched")
	testenv.Release(t, lk)
}
