//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// patience bounds every wait. Only a failing test reaches it.
const patience = 45 * time.Second

// The exit statuses that lock help lists.
const (
	exitFailure     = 1
	exitUsage       = 64
	exitUnreachable = 69
	exitLost        = 70
	exitHeld        = 75
	exitGracePeriod = 76
	exitStopped     = 130
)

// TestMain acts as the command when the binary is called through a symlink.
// lock-group is the command as it behaves outside Linux.
func TestMain(m *testing.M) {
	if name := filepath.Base(os.Args[0]); name == "lock" || name == "lock-group" {
		runMain(name == "lock-group")
		return
	}
	if filepath.Base(os.Args[0]) == "log-signals" {
		logSignals()
		return
	}
	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(s) { // the scripts would inherit that
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	os.Exit(redistest.Main(m))
}

// shell runs bash scripts with their own directory and key prefix.
type shell struct {
	t           *testing.T
	server      *redistest.Server
	addr        string
	dir, prefix string
	env         []string
}

// newShell makes the test parallel, and returns a shell on the shared server.
func newShell(t *testing.T) *shell {
	s := newUnconnectedShell(t)
	s.use(redistest.Shared(t, redistest.Redis7))
	return s
}

// newShortShell is newShell for a test that also runs under -short. The shell
// then uses miniredis, and its server field is nil.
func newShortShell(t *testing.T) *shell {
	if !testing.Short() {
		return newShell(t)
	}
	s := newUnconnectedShell(t)
	s.connect(redistest.ProxyMini(t, redistest.Mini(t)).Listen(t))
	return s
}

func newUnconnectedShell(t *testing.T) *shell {
	t.Parallel()
	s := &shell{t: t, dir: t.TempDir(), prefix: rand.Text() + ":"}
	for _, name := range []string{"lock", "lock-group", "log-signals"} {
		require.NoError(t, os.Symlink(testenv.Must(os.Executable()), s.path(name)))
	}
	s.env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "LOCK_PREFIX=" + s.prefix}
	if dir := os.Getenv("GOCOVERDIR"); dir != "" { // under -cover, the command would warn without it
		s.env = append(s.env, "GOCOVERDIR="+dir)
	}
	return s
}

// skipRaceSleep is for a test that waits for many exits in a row. Under -race, each
// process otherwise sleeps for a second as it exits, so that late races are found.
func (s *shell) skipRaceSleep() { s.env = append(s.env, "GORACE=atexit_sleep_ms=0") }

func (s *shell) use(server *redistest.Server) {
	s.server = server
	s.connect(server.Addr())
}

func (s *shell) connect(addr string) {
	s.addr = addr
	s.env = append(s.env, "REDIS_URL=redis://"+addr, "ADDR="+addr)
}

func (s *shell) proxy() *redistest.Proxy {
	p := redistest.ProxyTo(s.t, s.addr)
	s.env = append(s.env, "REDIS_URL=redis://"+p.Listen(s.t))
	return p
}

func (s *shell) locker() *lock.Locker {
	rdb := redis.NewClient(&redis.Options{Addr: s.addr})
	s.t.Cleanup(func() { _ = rdb.Close() })
	return lock.New(rdb, lock.WithPrefix(s.prefix), lock.WithOwner("api 7"))
}

// hold acquires a lock until the test ends.
func (s *shell) hold(l *lock.Locker, name string) *lock.Lock {
	s.t.Helper()
	lk, err := l.With(lock.WithTTL(time.Hour), lock.WithMaxWait(patience)).Acquire(s.t.Context(), name)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = lk.Release(context.Background()) })
	return lk
}

func (s *shell) path(name string) string { return filepath.Join(s.dir, name) }

func (s *shell) write(name, text string) {
	syscall.ForkLock.RLock() // a concurrent fork would make exec fail with ETXTBSY
	defer syscall.ForkLock.RUnlock()
	require.NoError(s.t, os.WriteFile(s.path(name), []byte(text), 0o700))
}

func (s *shell) read(name string) string {
	data, _ := os.ReadFile(s.path(name)) // it may not exist yet
	return string(data)
}

// await waits until a file contains text.
func (s *shell) await(name, text string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		assert.Contains(t, s.read(name), text, "output: %s", s.read("output"))
	}, patience, 10*time.Millisecond)
}

// pid waits for a script to write a process ID to a file.
func (s *shell) pid(name string) int {
	s.t.Helper()
	s.await(name, "\n")
	return testenv.Must(strconv.Atoi(strings.TrimSpace(s.read(name))))
}

func (s *shell) command(script string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	s.t.Cleanup(cancel)
	c := exec.CommandContext(ctx, "bash", "-c", script)
	c.Dir, c.Env, c.SysProcAttr = s.dir, s.env, &syscall.SysProcAttr{Setsid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	c.WaitDelay = patience
	return c
}

func shellStatus(c *exec.Cmd) int {
	if status := c.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		return 128 + int(status.Signal())
	}
	return c.ProcessState.ExitCode()
}

// expect runs a script, checks its status and parts of its combined output, and
// returns that output.
func (s *shell) expect(script string, status int, parts ...string) string {
	s.t.Helper()
	c := s.command(script)
	out, err := c.CombinedOutput()
	require.NotNil(s.t, c.ProcessState, err)
	assert.Equal(s.t, status, shellStatus(c), "%s\n%s", script, out)
	for _, part := range parts {
		assert.Contains(s.t, string(out), part, script)
	}
	return string(out)
}

// session is a script on a pseudo-terminal, whose output goes to "output".
type session struct {
	*shell
	cmd      *exec.Cmd
	keyboard *os.File
}

func (s *shell) start(script string) *session {
	master := testenv.Must(os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0))
	require.NoError(s.t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number := testenv.Must(unix.IoctlGetUint32(int(master.Fd()), unix.TIOCGPTN))
	tty := testenv.Must(os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0))
	defer tty.Close()
	c := s.command(script)
	c.Stdin, c.Stdout, c.Stderr, c.SysProcAttr.Setctty = tty, tty, tty, true
	require.NoError(s.t, c.Start())
	_ = os.Remove(s.path("output")) // an earlier session may still be writing to it
	output := testenv.Must(os.Create(s.path("output")))
	go func() {
		defer output.Close()
		_, _ = io.Copy(output, master) // ends with EIO
	}()
	s.t.Cleanup(func() {
		_ = c.Wait()
		master.Close()
	})
	return &session{s, c, master}
}

func (s *session) press(keys string) { testenv.Must(s.keyboard.WriteString(keys)) }

func (s *session) exits(status int) {
	s.t.Helper()
	_ = s.cmd.Wait()
	require.Equal(s.t, status, shellStatus(s.cmd), s.read("output"))
}

// processState returns a process's state letter, or "" if it is dead.
func processState(pid int) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(stat), ") ")
	letter, _, _ := strings.Cut(rest, " ")
	return strings.Trim(letter, "ZX")
}
