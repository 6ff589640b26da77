package sqlfence

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lock/lock/internal/redistest"
)

// startLimit is how long a database server may take to become ready.
const startLimit = time.Minute

// server is a database server. It starts on first use, and TestMain stops it.
type server struct {
	program string // its name in the directory where servers.sh installs it
	// run starts the server with its files in dir, and returns when it is ready.
	run func(program, dir string) (*process, error)

	once sync.Once
	dir  string // for its data and its socket
	proc *process
	err  error
}

var (
	postgres = &server{program: "postgres15-server", run: runPostgres}
	mariadb  = &server{program: "mariadb10-server", run: runMariaDB}
)

func TestMain(m *testing.M) {
	code := m.Run()
	for _, s := range []*server{postgres, mariadb} {
		s.stop()
	}
	os.Exit(code)
}

// start returns the directory of the server's socket. It ends the test if the program is
// missing.
func (s *server) start(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a database server")
	}
	program := redistest.Fetched(t, s.program)
	s.once.Do(func() {
		// t.TempDir would be removed after this test, and its path can be too long for a
		// socket.
		if s.dir, s.err = os.MkdirTemp("", "sqlfence"); s.err == nil {
			s.proc, s.err = s.run(program, s.dir)
		}
	})
	if s.err != nil {
		t.Fatal(s.err)
	}
	return s.dir
}

func (s *server) stop() {
	if s.proc != nil {
		s.proc.stop()
	}
	if s.dir != "" {
		_ = os.RemoveAll(s.dir)
	}
}

func runPostgres(program, dir string) (*process, error) {
	data := filepath.Join(dir, "data")
	initdb := child(filepath.Join(filepath.Dir(program), "initdb"),
		"--pgdata", data, "--username", "postgres", "--auth", "trust", "--encoding", "UTF8", "--no-locale", "--no-sync")
	if out, err := initdb.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("initdb: %w\n%s", err, out)
	}
	return startProcess(dir, child(program, "-D", data, "-k", dir,
		"-c", "listen_addresses=", "-c", "fsync=off", "-c", "jit=off")) // servers.sh omits the JIT compiler
}

// runMariaDB skips creating the system tables, because authentication is off.
func runMariaDB(program, dir string) (*process, error) {
	data := filepath.Join(dir, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		return nil, err
	}
	usr := filepath.Dir(filepath.Dir(program)) // the program is usr/sbin/mariadbd; its messages are in usr/share
	return startProcess(dir, child(program, "--no-defaults", "--basedir="+usr, "--datadir="+data,
		"--socket="+filepath.Join(dir, "socket"), "--skip-networking", "--skip-grant-tables",
		"--innodb-flush-log-at-trx-commit=0"))
}

// child returns a command that receives SIGQUIT when the test process dies, even by
// SIGKILL.
//
// Database servers refuse to run as root, so under root the command runs as nobody. It
// keeps access to all directories, because the programs are usually below /root.
// no_setuid_fixup makes access(2), which initdb calls, respect that capability.
func child(program string, args ...string) *exec.Cmd {
	argv := []string{"--pdeathsig=QUIT"}
	if os.Geteuid() == 0 {
		argv = append(argv, "--reuid=65534", "--regid=65534", "--clear-groups",
			"--inh-caps=+dac_override", "--ambient-caps=+dac_override", "--securebits=+no_setuid_fixup")
	}
	argv = append(argv, "--", program)
	return exec.Command("setpriv", append(argv, args...)...)
}

// process is a running server.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed when the server has exited
}

// startProcess starts a server and waits until it is ready. Both servers use systemd's
// protocol: they send READY=1 to the socket named by NOTIFY_SOCKET.
func startProcess(dir string, cmd *exec.Cmd) (*process, error) {
	address := filepath.Join(dir, "notify")
	notify, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
	if err != nil {
		return nil, err
	}
	defer notify.Close()
	var log bytes.Buffer // safe to read once the server has exited
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+address)
	p := &process{cmd: cmd, exited: make(chan struct{})}
	if err := p.start(); err != nil {
		return nil, err
	}
	go func() {
		<-p.exited
		_ = notify.Close() // unblocks awaitReady if the server failed
	}()
	if err := awaitReady(notify); err != nil {
		p.stop()
		return nil, fmt.Errorf("%s is not ready: %w\n%s", cmd, err, &log)
	}
	return p, nil
}

// start pins the starting thread until the server exits, because the kernel sends the
// parent-death signal when that thread ends, not when the process does.
func (p *process) start() error {
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(p.exited)
		err := p.cmd.Start()
		started <- err
		if err == nil {
			_ = p.cmd.Wait()
		}
	}()
	return <-started
}

func awaitReady(notify *net.UnixConn) error {
	if err := notify.SetReadDeadline(time.Now().Add(startLimit)); err != nil {
		return err
	}
	message := make([]byte, 4096)
	for {
		n, err := notify.Read(message)
		if err != nil {
			return err
		}
		if bytes.Contains(message[:n], []byte("READY=1")) {
			return nil
		}
	}
}

// stop asks the server to quit and waits for it. PostgreSQL leaks shared memory if
// killed.
func (p *process) stop() {
	if err := p.cmd.Process.Signal(syscall.SIGQUIT); err != nil && !errors.Is(err, os.ErrProcessDone) {
		panic(err)
	}
	<-p.exited
}
