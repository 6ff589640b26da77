package redistest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// Kind is a server program. Its value can serve as the name of a subtest.
type Kind string

// The servers that servers.sh installs.
const (
	Redis6  Kind = "redis6"  // Redis 6.2: no sharded pub/sub
	Redis7  Kind = "redis7"  // Redis 7.0
	Redis8  Kind = "redis8"  // Redis 8.0
	Redis88 Kind = "redis88" // Redis 8.8
	Valkey9 Kind = "valkey9" // Valkey 9.1
)

// Redis72 is Redis 7.2.4, for the few tests of what it does differently.
const Redis72 Kind = "redis72"

// Kinds returns all kinds but Redis72.
func Kinds() []Kind { return []Kind{Redis6, Redis7, Redis8, Redis88, Valkey9} }

const (
	fetchCommand = "bash internal/redistest/servers.sh"
	pollInterval = 5 * time.Millisecond // between checks of a server's state
	startTries   = 3                    // another program may take a port before the server does
)

// Server is a server process. It needs real time, so it cannot be used in a
// bubble.
type Server struct {
	// Kind is the program that it runs.
	Kind Kind

	addr  string
	dir   string
	argv  []string
	ports []reservedPort

	mu   sync.Mutex // guards proc
	proc *process
}

// Start runs a server on a free port of 127.0.0.1 until the test ends. args are
// added to its command line. It persists nothing unless they enable that, as
// "--appendonly", "yes" does.
func Start(tb testing.TB, kind Kind, args ...string) *Server {
	tb.Helper()
	return startIn(tb, kind, tb.TempDir(), args)
}

// startIn runs a server with its files in dir.
func startIn(tb testing.TB, kind Kind, dir string, args []string) *Server {
	tb.Helper()
	requireServer(tb, kind)
	s, err := launch(kind, dir, args)
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	tb.Cleanup(s.close)
	return s
}

// confFile is the configuration file in a server's directory, usually empty.
// Command-line arguments override it.
const confFile = "server.conf"

// launch runs a server and waits until it replies.
func launch(kind Kind, dir string, args []string) (s *Server, err error) {
	conf, err := os.OpenFile(filepath.Join(dir, confFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	defer conf.Close()
	for range startTries {
		s = &Server{Kind: kind, dir: dir}
		if err = s.configure(conf.Name(), args); err == nil {
			if err = s.start(); err == nil {
				return s, nil
			}
		}
		s.releasePorts()
	}
	return nil, err
}

// configure reserves the server's ports and builds its command line.
func (s *Server) configure(conf string, args []string) error {
	s.argv = []string{
		s.Kind.binary(), conf, "--bind", "127.0.0.1", "--dir", s.dir,
		"--save", "", "--repl-diskless-sync-delay", "0",
	}
	flags := []string{"--port"}
	node := slices.Contains(args, "--cluster-enabled")
	if node && s.Kind != Redis6 {
		flags = append(flags, "--cluster-port") // the default, 10000 higher, may be taken
	}
	if slices.Contains(args, "--tls-cert-file") {
		flags = append(flags, "--tls-port")
	}
	for _, flag := range flags {
		port, err := reserveAnyPort()
		if err != nil {
			return err
		}
		s.ports, s.argv = append(s.ports, port), append(s.argv, flag, port.number())
	}
	if node && s.Kind == Redis6 { // it has only the default
		bus, err := reservePort(net.JoinHostPort("127.0.0.1", s.BusPort()))
		if err != nil {
			return err
		}
		s.ports = append(s.ports, bus)
	}
	if isolated() && !slices.Contains(args, "--sentinel") {
		s.argv = append(s.argv, "--bind-source-addr", s.Source().IP.String(),
			"--replica-announce-ip", "127.0.0.1")
	}
	if isolated() { // protected mode admits only 127.0.0.1
		s.argv = append(s.argv, "--protected-mode", "no")
	}
	s.addr, s.argv = net.JoinHostPort("127.0.0.1", s.arg("--port")), append(s.argv, args...)
	return nil
}

// close kills the server and frees its ports.
func (s *Server) close() {
	s.Kill()
	s.releasePorts()
}

func (s *Server) releasePorts() {
	for _, port := range s.ports {
		_ = port.Close()
	}
}

func (s *Server) start() error { return s.startWith(nil, readyReplies) }

// startWith runs the server with further arguments, and waits until it gives one of
// the replies to PING.
func (s *Server) startWith(args, replies []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	log := filepath.Join(s.dir, "log")
	proc, err := startProcess(log, slices.Concat(s.argv, args))
	if err != nil {
		return err
	}
	if err := awaitPing(s.addr, replies, proc.exited); err != nil {
		proc.kill()
		text, _ := os.ReadFile(log)
		return fmt.Errorf("%s at %s: %w\n%s", s.Kind, s.addr, err, text)
	}
	s.proc = proc
	return nil
}

// Addr returns host and port.
func (s *Server) Addr() string { return s.addr }

// Client returns a client that is closed when the test ends.
func (s *Server) Client(tb testing.TB, opts ...func(*redis.Options)) *redis.Client {
	tb.Helper()
	return newClient(tb, s.addr, nil, opts)
}

// Pause suspends the process. Its connections stay open, and the kernel still
// accepts new ones.
func (s *Server) Pause() { s.signal(SIGSTOP) }

// Silence simulates a machine that has lost power: neither old nor new
// connections get a reply. It pauses the process and fills its accept queue,
// after which the kernel drops connection requests. Resume undoes it.
func (s *Server) Silence(tb testing.TB) {
	tb.Helper()
	s.Pause()
	for range 10_000 {
		conn, err := net.DialTimeout("tcp", s.addr, 300*time.Millisecond)
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			return
		} else if err != nil {
			tb.Fatal("redistest: filling the accept queue:", err)
		}
		_ = conn.Close() // it stays in the queue
	}
	tb.Fatal("redistest: the accept queue does not fill up")
}

// Resume continues a paused process, which then handles what it has received
// meanwhile.
func (s *Server) Resume() { s.signal(SIGCONT) }

// signal panics if the process has exited, which is a mistake in the test.
func (s *Server) signal(sig syscall.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.proc.signal(sig); err != nil {
		panic(fmt.Sprintf("redistest: %v for %s at %s: %v", sig, s.Kind, s.addr, err))
	}
}

// Kill ends the process as a crash would, and waits for it to exit.
func (s *Server) Kill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.proc.kill()
}

// Restart kills the process, if it is running, and starts it again with the
// same port, directory and arguments.
func (s *Server) Restart(tb testing.TB) {
	tb.Helper()
	s.Kill()
	if err := s.start(); err != nil {
		tb.Fatal("redistest:", err)
	}
}

// requireServer skips the test under -short, and calls [Missing] if the server
// is not installed. Every function that starts or shares a server calls it
// first.
func requireServer(tb testing.TB, kind Kind) {
	tb.Helper()
	skipIfShort(tb)
	if _, err := exec.LookPath(kind.binary()); err != nil {
		missing(tb, string(kind), fetchCommand)
	}
}

func (k Kind) binary() string {
	switch k {
	case Redis7:
		return "redis-server"
	case Redis6, Redis72, Redis8, Redis88, Valkey9:
		return filepath.Join(cacheDir(), string(k)+"-server")
	}
	panic(fmt.Sprintf("redistest: unknown kind %q", k))
}

// cacheDir is where servers.sh puts what it fetches.
func cacheDir() string {
	if dir := os.Getenv("LOCK_REDISTEST_DIR"); dir != "" {
		return dir
	}
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "lock-redistest")
}

// readyReplies are the replies to PING of a server that has started, if only to ask
// for a password.
var readyReplies = []string{"+PONG", "-NOAUTH", "-MASTERDOWN"}

// awaitPing waits until the server's reply to PING begins with one of replies.
func awaitPing(addr string, replies []string, exited <-chan struct{}) error {
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	return poll(ctx, func() error {
		select {
		case <-exited:
			return permanentError{errors.New("exited at once")}
		default:
			return ping(ctx, addr, replies)
		}
	})
}

func ping(ctx context.Context, addr string, replies []string) error {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		return err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	begins := func(prefix string) bool { return strings.HasPrefix(line, prefix) }
	if err == nil && !slices.ContainsFunc(replies, begins) {
		err = errors.New(strings.TrimSpace(line))
	}
	return err
}

// permanentError ends a poll.
type permanentError struct{ error }

// poll calls try until it succeeds. If ctx ends first, it returns the last
// error.
func poll(ctx context.Context, try func() error) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		err := try()
		if err == nil || errors.As(err, new(permanentError)) {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
}
