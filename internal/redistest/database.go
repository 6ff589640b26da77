package redistest

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// A Database is a SQL server, for tests of the data that a lock protects. It listens only on a
// Unix socket, and needs no password. This package has no drivers, so that the library requires none.
type Database struct {
	Socket string // the socket's path

	dir  string // for its data, its log and its sockets
	proc *process
}

// The names under which servers.sh installs the programs.
const postgresProgram, mariaDBProgram = "postgres15-server", "mariadb10-server"

// SharedPostgres is like [Shared], but returns a PostgreSQL server. Its user is postgres.
func SharedPostgres(tb testing.TB) *Database {
	tb.Helper()
	return sharedDatabase(tb, postgresProgram, func(d *Database, program string) error {
		if err := d.initPostgres(program); err != nil {
			return err
		}
		return d.startPostgres(program)
	})
}

// SharedMariaDB is like [Shared], but returns a MariaDB server.
func SharedMariaDB(tb testing.TB) *Database {
	tb.Helper()
	return sharedDatabase(tb, mariaDBProgram, (*Database).startMariaDB)
}

func sharedDatabase(tb testing.TB, name string, start func(d *Database, program string) error) *Database {
	tb.Helper()
	program := Fetched(tb, name)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if !shared.open {
		tb.Fatal("redistest: a shared database needs a TestMain that calls Main")
	}
	if shared.databases[name] == nil {
		d := newDatabase(tb)
		if err := start(d, program); err != nil {
			d.remove()
			tb.Fatal("redistest:", err)
		}
		shared.databases[name] = d
	}
	return shared.databases[name]
}

// StartReplicatedPostgres runs a private PostgreSQL server, and a standby that replicates it asynchronously.
func StartReplicatedPostgres(tb testing.TB) (primary, standby *Database) {
	tb.Helper()
	program := Fetched(tb, postgresProgram)
	check := func(err error) {
		tb.Helper()
		if err != nil {
			tb.Fatal("redistest:", err)
		}
	}
	primary = newDatabase(tb)
	tb.Cleanup(primary.remove)
	standby = newDatabase(tb)
	tb.Cleanup(standby.remove)
	check(primary.initPostgres(program))
	check(exec.Command("cp", "-a", primary.data(), standby.data()).Run()) // a stopped server's files are a base backup
	check(os.WriteFile(filepath.Join(standby.data(), "standby.signal"), nil, 0o644))
	check(primary.startPostgres(program))
	check(standby.startPostgres(program, "-c", "primary_conninfo=user=postgres host="+primary.dir))
	return primary, standby
}

// newDatabase does not use tb.TempDir, which a shared server outlives, and whose path can be too long for a socket.
func newDatabase(tb testing.TB) *Database {
	tb.Helper()
	dir, err := os.MkdirTemp("", "redistest")
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	return &Database{dir: dir}
}

func (d *Database) data() string { return filepath.Join(d.dir, "data") }

func (d *Database) initPostgres(program string) error {
	argv := unprivileged(filepath.Join(filepath.Dir(program), "initdb"), "--pgdata", d.data(),
		"--username", "postgres", "--auth", "trust", "--encoding", "UTF8", "--no-locale", "--no-sync")
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, out)
	}
	return nil
}

// startPostgres turns the JIT compiler off, because servers.sh omits it.
func (d *Database) startPostgres(program string, args ...string) error {
	d.Socket = filepath.Join(d.dir, ".s.PGSQL.5432")
	return d.start(program, append(args, "-D", d.data(), "-k", d.dir,
		"-c", "listen_addresses=", "-c", "fsync=off", "-c", "jit=off", "-c", "max_connections=300")...)
}

// startMariaDB skips creating the system tables, because authentication is off.
func (d *Database) startMariaDB(program string) error {
	if err := os.Mkdir(d.data(), 0o700); err != nil {
		return err
	}
	d.Socket = filepath.Join(d.dir, "socket")
	usr := filepath.Dir(filepath.Dir(program)) // the program is usr/sbin/mariadbd; its messages are in usr/share
	return d.start(program, "--no-defaults", "--basedir="+usr, "--datadir="+d.data(), "--socket="+d.Socket,
		"--skip-networking", "--skip-grant-tables", "--innodb-flush-log-at-trx-commit=0", "--max-connections=300")
}

// unprivileged returns the arguments for a command that receives SIGQUIT when the test process dies, even by SIGKILL.
//
// Database servers refuse to run as root, so under root the command runs as nobody. It
// keeps access to all directories, because the programs are usually below /root.
// no_setuid_fixup makes access(2), which initdb calls, respect that capability.
func unprivileged(program string, args ...string) []string {
	argv := []string{"setpriv", "--pdeathsig=QUIT"}
	if os.Geteuid() == 0 {
		argv = append(argv, "--reuid=65534", "--regid=65534", "--clear-groups",
			"--inh-caps=+dac_override", "--ambient-caps=+dac_override", "--securebits=+no_setuid_fixup")
	}
	return append(append(argv, "--", program), args...)
}

// start starts the server and waits until it is ready. Both servers use systemd's
// protocol: they send READY=1 to the socket named by NOTIFY_SOCKET.
func (d *Database) start(program string, args ...string) error {
	address, log := filepath.Join(d.dir, "notify"), filepath.Join(d.dir, "log")
	notify, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer notify.Close()
	proc, err := startProcess(log, append([]string{"env", "NOTIFY_SOCKET=" + address}, unprivileged(program, args...)...))
	if err != nil {
		return err
	}
	d.proc = proc
	go func() {
		<-proc.exited
		_ = notify.Close() // unblocks awaitNotification if the server failed
	}()
	if err := awaitNotification(notify); err != nil {
		text, _ := os.ReadFile(log)
		return fmt.Errorf("%s is not ready: %w\n%s", program, err, text)
	}
	return nil
}

func awaitNotification(notify *net.UnixConn) error {
	if err := notify.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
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

// remove asks the server to quit, waits for it and deletes its files. PostgreSQL leaks shared memory if killed.
func (d *Database) remove() {
	if d.proc != nil {
		_ = d.proc.signal(syscall.SIGQUIT) // fails only if it has exited
		<-d.proc.exited
	}
	_ = os.RemoveAll(d.dir)
}
