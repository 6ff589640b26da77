package guides

// This file runs processes of package sqlservice for the tests of sql_test.go.

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/guides/sqlservice"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A sqlSite has what the trials share.
type sqlSite struct {
	program string
	redis   *redistest.Server
	trials  atomic.Int32
}

func newSQLSite(t *testing.T) *sqlSite {
	t.Helper()
	return &sqlSite{redis: redistest.Start(t, redistest.Redis7, "--databases", "1000"), program: buildService(t)}
}

// A sqlTrial has its own table, proxy and Redis database, which its processes share.
type sqlTrial struct {
	*testing.T
	site      *sqlSite
	number    int
	config    sqlservice.Config // for the next process
	db        *sql.DB           // bypasses the proxy
	proxy     *sqlProxy
	processes []*sqlProcess
}

// newTrial prepares a trial whose proxy holds back the first statement that matches stalled.
func (s *sqlSite) newTrial(t *testing.T, c sqlservice.Config, stalled string) *sqlTrial {
	t.Helper()
	tr := &sqlTrial{T: t, site: s, number: int(s.trials.Add(1))}
	c.Table = "account_" + rand.Text()
	if c.Client == sqlservice.MariaDB {
		socket := redistest.SharedMariaDB(t).Socket
		tr.db = openDatabase(t, "mysql", "root@unix("+socket+")/", "CREATE DATABASE IF NOT EXISTS bank")
		tr.proxy = startSQLProxy(t, socket, stalled)
		c.Table, c.Source = "bank."+c.Table, fmt.Sprintf("root@tcp(%s)/", tr.proxy.listener.Addr())
	} else {
		server := redistest.SharedPostgres(t)
		tr.db = openPostgres(t, server)
		tr.proxy = startSQLProxy(t, server.Socket, stalled)
		port := tr.proxy.listener.Addr().(*net.TCPAddr).Port
		c.Source = fmt.Sprintf("host=127.0.0.1 port=%d user=postgres sslmode=disable", port)
	}
	execute(t, tr.db, "CREATE TABLE "+c.Table+" (balance INT, writes INT)", "INSERT INTO "+c.Table+" VALUES (0, 0)")
	tr.config = c
	return tr
}

// limitReads follows the manual's advice for the driver that ignores the context in a commit or a rollback.
func (tr *sqlTrial) limitReads() {
	tr.Helper()
	if tr.config.Client == sqlservice.MariaDB {
		option := fromFile(tr.T, recipesPage, "set `(\\w+)` in the data source name")
		tr.config.Source += fmt.Sprintf("?%s=%v", option, commitTimeout)
	}
}

func openPostgres(t *testing.T, server *redistest.Database) *sql.DB {
	t.Helper()
	return openDatabase(t, "pgx", "user=postgres host="+filepath.Dir(server.Socket))
}

func openDatabase(t *testing.T, driver, source string, statements ...string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	execute(t, db, statements...)
	return db
}

func execute(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
}

// await waits for an event. Its time limit is only for a test that fails.
func await(t *testing.T, what string, happened func() bool) {
	t.Helper()
	require.Eventually(t, happened, time.Minute, 10*time.Millisecond, what)
}

// A sqlProcess is a process that makes one deposit.
type sqlProcess struct {
	*exec.Cmd
	t      *testing.T
	log    *testenv.LogBuffer
	hangUp func() // ends the request to a handler
	wait   func() error
}

// start starts a process, and sends it a request if it is a handler.
func (tr *sqlTrial) start() *sqlProcess {
	tr.Helper()
	cmd := exec.CommandContext(tr.Context(), tr.site.program, "-listen", "127.0.0.1:0") // the flag of examples/web
	p := &sqlProcess{Cmd: cmd, t: tr.T, log: new(testenv.LogBuffer), wait: sync.OnceValue(cmd.Wait)}
	p.Env = append(os.Environ(), fmt.Sprintf("REDIS_URL=redis://%s/%d", tr.site.redis.Addr(), tr.number),
		sqlservice.ConfigVariable+"="+string(testenv.Must(json.Marshal(tr.config))))
	p.Stdout, p.Stderr = p.log, p.log
	require.NoError(tr, p.Start())
	tr.processes = append(tr.processes, p)
	tr.Cleanup(func() {
		if err := p.wait(); tr.Failed() {
			tr.Logf("process %d (%v):\n%s", p.Process.Pid, err, p.log)
		}
	})
	p.await(sqlservice.Ready)
	if tr.config.Handler {
		p.await("listening on")
		ctx, cancel := context.WithCancel(tr.Context())
		p.hangUp = cancel
		go post(ctx, "http://"+captures(listenAddress, p.log.String())[0]+"/accounts/42")
	}
	return p
}

var listenAddress = regexp.MustCompile(`listening on (\S+)`)

// post repeats a request for as long as another holder has the lock. The process logs the outcome.
func post(ctx context.Context, url string) {
	for status := http.StatusConflict; status == http.StatusConflict; {
		reply, err := http.DefaultClient.Do(testenv.Must(http.NewRequestWithContext(ctx, http.MethodPost, url, nil)))
		if err != nil {
			return
		}
		_ = reply.Body.Close()
		status = reply.StatusCode
	}
}

func (p *sqlProcess) await(line string) {
	p.t.Helper()
	await(p.t, line, func() bool { return strings.Contains(p.log.String(), line) })
}

var depositResult = regexp.MustCompile(sqlservice.Finished + "(.*)")

// succeeded is the result of a deposit that returns no error.
const succeeded = "<nil>"

// result waits for the first deposit of the process, and returns the text of its error.
func (p *sqlProcess) result() string {
	p.t.Helper()
	p.await(sqlservice.Finished)
	return captures(depositResult, p.log.String())[0]
}

func (p *sqlProcess) signal(s syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.Process.Signal(s))
}

// awaitTwice waits until the processes have logged a line twice between them.
func (tr *sqlTrial) awaitTwice(line string) {
	tr.Helper()
	await(tr.T, "twice: "+line, func() bool {
		n := 0
		for _, p := range tr.processes {
			n += strings.Count(p.log.String(), line)
		}
		return n >= 2
	})
}

func (tr *sqlTrial) awaitStall() {
	tr.Helper()
	await(tr.T, "the stalled statement", tr.proxy.holding.Load)
}

func (tr *sqlTrial) operator() *lock.Locker {
	return lock.New(tr.site.redis.Client(tr, func(o *redis.Options) { o.DB = tr.number }))
}

// breakLock breaks the trial's only lock.
func (tr *sqlTrial) breakLock() {
	tr.Helper()
	operator, broken := tr.operator(), 0
	for info, err := range operator.List(tr.Context(), "*") {
		require.NoError(tr, err)
		require.NoError(tr, operator.Break(tr.Context(), info.Name, "a test"))
		broken++
	}
	require.Equal(tr, 1, broken)
}

// finish stops the processes, lets the database apply all that they have sent, and counts the updates.
func (tr *sqlTrial) finish() (writes, lost int) {
	tr.Helper()
	tr.proxy.release()
	for _, p := range tr.processes {
		_ = p.Process.Signal(syscall.SIGTERM) // it may have exited
		_ = p.wait()                          // an interrupted job reports a failure
	}
	tr.proxy.drain()
	row := tr.db.QueryRowContext(tr.Context(), "SELECT writes, writes - balance FROM "+tr.config.Table)
	require.NoError(tr, row.Scan(&writes, &lost))
	return writes, lost
}

// requireWrites finishes the trial, which must have made that many updates and lost none.
func (tr *sqlTrial) requireWrites(want int) {
	tr.Helper()
	writes, lost := tr.finish()
	require.Zero(tr, lost, "lost updates")
	require.Equal(tr, want, writes, "writes")
}
