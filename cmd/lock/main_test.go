package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/creack/pty"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var cuts = flag.Int("cuts", 3, "how often a holder is cut off from Redis")

// asMain makes the test's binary the command itself.
const asMain = "LOCK_TEST_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(asMain) != "" {
		main()
	}
	os.Exit(redistest.Main(m))
}

// command is the command lock on a Redis.
func command(t *testing.T, addr string, args ...string) *exec.Cmd {
	t.Helper()
	exe, err := os.Executable()
	require.NoError(t, err)
	c := exec.Command(exe, args...)
	c.Env = append(os.Environ(), asMain+"=1", "REDIS_URL=redis://"+addr)
	return c
}

// output runs the command, and returns what it says and its exit status.
func output(t *testing.T, addr string, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	c := command(t, addr, args...)
	var out, complaints bytes.Buffer
	c.Stdout, c.Stderr, c.Stdin = &out, &complaints, strings.NewReader("input")
	_ = c.Run()
	return out.String(), complaints.String(), c.ProcessState.ExitCode()
}

func TestRunIsTransparent(t *testing.T) {
	addr := redistest.Shared(t, redistest.Redis7).Addr()
	out, complaints, status := output(t, addr, "run", "--fence", "a name", "--", "sh", "-c", `cat; echo ":$LOCK_NAME:$LOCK_FENCE"; echo oops >&2; exit 7`)
	require.Regexp(t, `^input:a name:\d+\n$`, out)
	require.Equal(t, "oops\n", complaints)
	require.Equal(t, 7, status)

	out, _, status = output(t, addr, "run", "n", "-c", "echo $((1+1)) | cat")
	require.Equal(t, "2\n", out)
	require.Zero(t, status)
	_, _, status = output(t, addr, "run", "n", "sh", "-c", "kill -9 $$")
	require.Equal(t, 128+9, status)
	_, complaints, status = output(t, addr, "run", "n", "no-such-command")
	require.Contains(t, complaints, "no-such-command")
	require.Equal(t, 127, status)
	_, _, status = output(t, addr, "run", "n")
	require.Equal(t, exitUsage, status)
	_, _, status = output(t, "localhost:1", "run", "--wait", "10ms", "n", "true")
	require.Equal(t, exitUnreachable, status)
}

func TestWhoHoldsALockIsSaid(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	addr := server.Addr()
	lk, err := lock.New(server.Client(t), lock.WithOwner("api 7")).Acquire(t.Context(), "held")
	require.NoError(t, err)

	_, complaints, status := output(t, addr, "run", "--no-wait", "held", "true")
	require.Equal(t, exitHeld, status)
	require.Contains(t, complaints, "api 7")
	_, _, status = output(t, addr, "run", "--wait", "300ms", "-E", "3", "held", "true")
	require.Equal(t, 3, status)

	out, _, _ := output(t, addr, "show", "held")
	require.Contains(t, out, "held is held by api 7")
	out, _, _ = output(t, addr, "ls", "hel*")
	require.Regexp(t, `held +held +api 7 +\d+s +\S+ +0\n`, out)
	out, _, _ = output(t, addr, "--json", "ls", "hel*")
	var row struct{ Name, State, Owner string }
	require.NoError(t, json.Unmarshal([]byte(out), &row))
	require.Equal(t, "held held api 7", row.Name+" "+row.State+" "+row.Owner)

	_, complaints, status = output(t, addr, "break", "held")
	require.Equal(t, exitUsage, status)
	require.Contains(t, complaints, "--yes")
	out, _, status = output(t, addr, "break", "held", "--yes", "--reason", "it hangs")
	require.Zero(t, status)
	require.Contains(t, out, "it hangs")
	<-lk.Context().Done()
	require.ErrorIs(t, lk.Release(t.Context()), lock.ErrBroken)

	_, complaints, status = output(t, addr, "run", "twice", os.Args[0], "run", "twice", "true")
	require.Equal(t, exitHeld, status)
	require.Contains(t, complaints, "would deadlock")
}

func TestDoctorKnowsWhatMatters(t *testing.T) {
	out, _, status := output(t, redistest.Shared(t, redistest.Redis7).Addr(), "doctor", "--probe")
	require.Zero(t, status, out)
	require.Contains(t, out, "excluded a second caller")
	for what, info := range map[string]map[string]string{
		"replica":        {"role": "slave"},
		"cluster":        {"cluster_enabled": "1"},
		"evicts any key": {"maxmemory": "1", "maxmemory_policy": "allkeys-lru"},
	} {
		found := false
		for _, f := range judge(info, false) {
			found = found || f.Level == "bad" && strings.Contains(f.What, what) && f.Why != "" && f.Do != ""
		}
		require.True(t, found, what)
	}
}

// What doctor says is to be allowed is enough for all that a service does, and no less is.
func TestDoctorSaysWhatIsToBeAllowed(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	admin := server.Client(t)
	service := testenv.User(t, server, "service")
	ask := func() (all []finding) {
		out, _, _ := output(t, server.Addr(), "--json", "doctor", "--as", "service")
		for line := range strings.Lines(out) {
			var f finding
			require.NoError(t, json.Unmarshal([]byte(line), &f))
			if strings.HasPrefix(f.What, "service may") {
				all = append(all, f)
			}
		}
		return all
	}
	findings := ask()
	require.Len(t, findings, 5)
	for _, f := range findings {
		require.NotEqual(t, "ok", f.Level, f.What)
		var args []any
		for word := range strings.FieldsSeq(f.Do) {
			args = append(args, word)
		}
		require.NoError(t, admin.Do(t.Context(), args...).Err(), f.Do)
	}
	for _, f := range ask() {
		require.Equal(t, "ok", f.Level, f.What)
	}

	one, another := lock.New(service, lock.WithClockFencing(), lock.WithOwner("one")), lock.New(server.Client(t, func(o *redis.Options) { o.Username, o.Password = "service", "secret" }), lock.WithFencing())
	var all sync.WaitGroup
	for _, l := range []*lock.Locker{one, another} {
		all.Go(func() {
			for range 50 {
				if err := l.Do(t.Context(), "n", nothing); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	_, err := one.Inspect(t.Context(), "n")
	require.NoError(t, err)
	for _, err := range one.List(t.Context(), "") {
		require.NoError(t, err)
	}
	require.NoError(t, one.Wait(t.Context()))
	require.NoError(t, another.Wait(t.Context()))
	for _, entry := range admin.ACLLog(t.Context(), 10).Val() {
		t.Errorf("refused: %+v", entry)
	}
}

// begin starts the command, and returns when it has said so.
func begin(t *testing.T, c *exec.Cmd) (rest io.Reader) {
	t.Helper()
	out, err := c.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, c.Start())
	_, err = io.ReadFull(out, make([]byte, len("ready\n")))
	require.NoError(t, err)
	return out
}

func TestACommandCanNotBeSuspendedAndLeavesNothingBehind(t *testing.T) {
	addr := redistest.Shared(t, redistest.Redis7).Addr()
	c := command(t, addr, "run", "suspended", "sh", "-c", `echo ready; kill -STOP $$; sleep 1000 & echo $$`)
	rest := begin(t, c)
	text, err := io.ReadAll(rest) // until nobody can write there any more
	require.NoError(t, err)
	require.NoError(t, c.Wait())
	group, err := strconv.Atoi(strings.TrimSpace(string(text)))
	require.NoError(t, err)
	require.Empty(t, running(t, group))

	c = command(t, addr, "run", "--max-hold", "200ms", "long", "sh", "-c", `echo ready; sleep 1000`)
	begin(t, c)
	require.Error(t, c.Wait())
	require.Equal(t, exitLost, c.ProcessState.ExitCode())
}

func TestOneWhoWaitsCanBeStopped(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	l := lock.New(server.Client(t))
	lk, err := l.Acquire(t.Context(), "waits")
	require.NoError(t, err)
	c := command(t, server.Addr(), "run", "waits", "true")
	require.NoError(t, c.Start())
	for i, err := l.Inspect(t.Context(), "waits"); i.Waiting == 0; i, err = l.Inspect(t.Context(), "waits") {
		require.NoError(t, err)
	}
	require.NoError(t, c.Process.Signal(syscall.SIGTERM))
	_ = c.Wait()
	require.Equal(t, exitStopped, c.ProcessState.ExitCode())
	i, err := l.Inspect(t.Context(), "waits")
	require.NoError(t, err)
	require.Zero(t, i.Waiting)
	require.NoError(t, lk.Release(t.Context()))

	c = command(t, server.Addr(), "run", "inherited", "true")
	c.Env = append(c.Env, outerVariable+"=\ninherited")
	require.NoError(t, c.Run(), "the lock run that has set it is over")
}

func TestSignalsGoToTheCommand(t *testing.T) {
	c := command(t, redistest.Shared(t, redistest.Redis7).Addr(), "run", "signals", "sh", "-c", `trap "echo got it; exit 5" TERM; echo ready; while :; do sleep 0.01; done`)
	out := begin(t, c)
	require.NoError(t, c.Process.Signal(syscall.SIGTERM))
	rest, err := io.ReadAll(out)
	require.NoError(t, err)
	require.Equal(t, "got it\n", string(rest))
	_ = c.Wait()
	require.Equal(t, 5, c.ProcessState.ExitCode())
}

// running returns the processes of a group that are not dead. Who is dead may be a zombie for a while.
func running(t *testing.T, group int) (all []string) {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	require.NoError(t, err)
	for _, file := range files {
		text, _ := os.ReadFile(file) // it may be gone
		_, rest, _ := strings.Cut(string(text), ") ")
		if fields := strings.Fields(rest); len(fields) > 2 && fields[0] != "Z" && fields[2] == strconv.Itoa(group) {
			all = append(all, string(text))
		}
	}
	return all
}

// The command ignores TERM, and the network is silent. With -cuts 100 that is tried a hundred times.
func TestACommandIsDeadBeforeAnotherCanHaveTheLock(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	other := lock.New(server.Client(t))
	for range *cuts {
		proxy := redistest.ProxyTo(t, server.Addr())
		c := command(t, proxy.Listen(t), "run", "--ttl", "1s", "cut", "sh", "-c", `trap "" TERM; echo $$; while :; do sleep 0.01; done`)
		out, err := c.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, c.Start())
		text := make([]byte, 20)
		n, err := out.Read(text)
		require.NoError(t, err)
		group, err := strconv.Atoi(strings.TrimSpace(string(text[:n])))
		require.NoError(t, err)
		proxy.Silence()
		lk, err := other.Acquire(t.Context(), "cut")
		require.NoError(t, err)
		require.Empty(t, running(t, group))
		proxy.Heal()
		require.NoError(t, lk.Release(t.Context()))
		_ = c.Wait()
		require.Equal(t, exitLost, c.ProcessState.ExitCode())
	}
}

func TestOnATerminalACommandReadsAndBreakAsks(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	addr := server.Addr()
	say := func(input string, args ...string) (string, int) {
		c := command(t, addr, args...)
		terminal, err := pty.Start(c)
		require.NoError(t, err)
		defer terminal.Close()
		_, err = io.WriteString(terminal, input)
		require.NoError(t, err)
		out, _ := io.ReadAll(terminal) // it ends with EIO
		_ = c.Wait()
		return string(out), c.ProcessState.ExitCode()
	}
	out, status := say("typed\n", "run", "tty", "sh", "-c", `read x; echo "<$x>"; test -t 0`)
	require.Contains(t, out, "<typed>")
	require.Zero(t, status)

	lk, err := lock.New(server.Client(t), lock.WithLogger(nil)).Acquire(context.Background(), "asked")
	require.NoError(t, err)
	out, status = say("n\n", "break", "asked")
	require.Contains(t, out, "Break it?")
	require.Contains(t, out, "held by")
	require.Equal(t, 1, status)
	out, status = say("yes\n", "break", "asked", "--now")
	require.Contains(t, out, "asked is free")
	require.Zero(t, status)
	require.ErrorIs(t, lk.Release(context.Background()), lock.ErrLost)
}

func TestNoErrorHasThePassword(t *testing.T) {
	for _, url := range []string{"redis://u:secret@host:x/", "http://u:secret@host/", "redis://u:secret@host/?master_name=m&db=x"} {
		_, err := client(url, false)
		require.Error(t, err)
		require.NotContains(t, err.Error(), "secret")
	}
}
