package guides

// These tests run the manual's code and the examples on real databases, with a deposit as their work.

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/guides/sqlservice"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var sqlClients = []sqlservice.Client{sqlservice.PgxSQL, sqlservice.Pgx, sqlservice.GORM, sqlservice.MariaDB}

// commitTimeout is how long inTx waits for a commit after its context has ended.
const commitTimeout = 20 * time.Second

// An ending is an event that may end the work of a holder.
type ending string

const (
	deadline     ending = "deadline"
	hangUp       ending = "hang-up"
	sigterm      ending = "SIGTERM"
	broken       ending = "Break"
	workTimeout  ending = "timeout of the work"
	newerRequest ending = "newer request"
)

// A sqlProgram is an entry of programsSource or mainSource.
type sqlProgram struct {
	config      sqlservice.Config
	cancelledBy []ending // these cancel the context of the work
	ignores     []ending // these must not
	oneClient   bool     // it repeats the shape of another program, so one client is enough
}

var sqlPrograms = []sqlProgram{
	{
		config:      sqlservice.Config{Program: "web example", Handler: true},
		cancelledBy: []ending{workTimeout, broken}, ignores: []ending{hangUp, sigterm}, oneClient: true,
	},
	{config: inHandler, cancelledBy: []ending{deadline, hangUp, sigterm, broken}},
	{
		config:      sqlservice.Config{Program: "handler", Handler: true},
		cancelledBy: []ending{broken}, ignores: []ending{deadline, hangUp, sigterm},
	},
	{
		config:      sqlservice.Config{Program: "handler with deadline", Handler: true},
		cancelledBy: []ending{deadline}, oneClient: true,
	},
	{
		config:      sqlservice.Config{Program: "newest request", Handler: true},
		cancelledBy: []ending{newerRequest}, oneClient: true,
	},
	{config: sqlservice.Config{Program: "job", Once: true}, cancelledBy: []ending{deadline, sigterm, broken}},
	{
		config:      sqlservice.Config{Program: "job example", Once: true},
		cancelledBy: []ending{sigterm, broken}, oneClient: true,
	},
	{
		config:      sqlservice.Config{Program: "migration", Once: true},
		cancelledBy: []ending{broken}, ignores: []ending{deadline, sigterm}, oneClient: true,
	},
	{config: sqlservice.Config{Program: "leader"}, cancelledBy: []ending{deadline, sigterm, broken}},
}

// inHandler passes the request's own context to the first call of Do in docs/usage.md.
var inHandler = sqlservice.Config{Program: "usage", Handler: true}

// The trials mostly wait, so they all run in parallel, on one build of the service.
func TestManualOnSQL(t *testing.T) {
	site := newSQLSite(t)
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
	for _, client := range sqlClients {
		c := inHandler
		c.Client = client
		run(fmt.Sprint("long transaction/", client), func(t *testing.T) { site.testLongTransaction(t, c) })
		run(fmt.Sprint("slow commit/", client), func(t *testing.T) { site.testSlowCommit(t, c) })
		run(fmt.Sprint("hung commit/", client), func(t *testing.T) { site.testHungCommit(t, c) })
		run(fmt.Sprint("hung rollback/", client), func(t *testing.T) { site.testHungRollback(t, c) })
		for _, statement := range []string{"BEGIN|START", "SELECT balance", "UPDATE"} {
			run(fmt.Sprint("hung ", statement, "/", client), func(t *testing.T) { site.testHungStatement(t, c, statement) })
		}
		run(fmt.Sprint("exhausted pool/", client), func(t *testing.T) { site.testExhaustedPool(t, c) })
		run(fmt.Sprint("write after shutdown/", client), func(t *testing.T) { site.testWriteAfterShutdown(t, c) })
		run(fmt.Sprint("stalled holder/", client), func(t *testing.T) { site.testStalledHolder(t, c) })
	}
	for _, p := range sqlPrograms {
		clients := sqlClients
		if p.oneClient {
			clients = clients[:1]
		}
		for _, end := range slices.Concat(p.cancelledBy, p.ignores) {
			for _, client := range clients {
				for form, control := range map[string]bool{"inTx": false, "control": true} {
					c := p.config
					c.Client, c.Control = client, control
					run(fmt.Sprintf("stalled commit/%s/%s/%s/%s", c.Program, end, client, form), func(t *testing.T) {
						site.testStalledCommit(t, c, end, slices.Contains(p.cancelledBy, end))
					})
				}
			}
		}
	}
}

// testStalledCommit brings about an ending while the first holder's commit is under way, and another
// process wants the lock. An update must be lost if the ending cancels the control's work, and never otherwise.
func (s *sqlSite) testStalledCommit(t *testing.T, c sqlservice.Config, end ending, cancels bool) {
	commit := "COMMIT"
	if c.Control && c.Client == sqlservice.MariaDB {
		commit = "UPDATE" // a single statement
	}
	tr := s.newTrial(t, c, commit)
	if end == deadline {
		tr.config.Deadline = 5 * time.Second
	}
	first := tr.start()
	tr.awaitStall()
	tr.config.Deadline = 0
	tr.start()
	switch end {
	case deadline:
		first.await(sqlservice.DeadlinePassed)
	case hangUp:
		first.hangUp()
	case sigterm:
		first.signal(syscall.SIGTERM)
	case broken:
		tr.breakLock()
	case workTimeout, newerRequest: // the service itself causes these
	}
	if cancels {
		first.await(sqlservice.Cancelled)
	}
	time.Sleep(time.Second) // the stall goes on, and the next holder would read if the lock were released

	if c.Control && cancels {
		tr.awaitTwice(sqlservice.Read)
		tr.proxy.release()
		tr.awaitTwice(sqlservice.Finished)
		_, lost := tr.finish()
		require.Positive(t, lost, "the control must lose an update")
		return
	}
	if !cancels {
		require.NotContains(t, first.log.String(), sqlservice.Cancelled)
	}
	tr.proxy.release()
	tr.awaitTwice(sqlservice.Finished)
	writes, lost := tr.finish()
	require.Zero(t, lost, "lost updates")
	require.Equal(t, succeeded, first.result())
	if c.Once {
		require.Equal(t, 1, writes)
	} else {
		require.GreaterOrEqual(t, writes, 2) // a leader rejoins the election after Break
	}
}

// The transaction lasts longer than the TTL and than the timeout of its commit.
func (s *sqlSite) testLongTransaction(t *testing.T, c sqlservice.Config) {
	c.Think = commitTimeout + time.Second
	tr := s.newTrial(t, c, "COMMIT")
	tr.proxy.release()
	require.Equal(t, succeeded, tr.start().result())
	tr.requireWrites(1)
}

// The commit takes longer than its timeout, but that counts only from the end of the context.
func (s *sqlSite) testSlowCommit(t *testing.T, c sqlservice.Config) {
	tr := s.newTrial(t, c, "COMMIT")
	first := tr.start()
	tr.awaitStall()
	time.Sleep(commitTimeout / 3)
	first.hangUp()
	time.Sleep(commitTimeout * 3 / 4)
	tr.proxy.release()
	require.Equal(t, succeeded, first.result())
	tr.requireWrites(1)
}

func (s *sqlSite) testHungCommit(t *testing.T, c sqlservice.Config) {
	tr, began := s.newTrial(t, c, "COMMIT"), time.Now()
	tr.limitReads()
	first := tr.start()
	tr.awaitStall()
	first.hangUp()
	require.NotEqual(t, succeeded, first.result())
	require.GreaterOrEqual(t, time.Since(began), commitTimeout)
	require.NoError(t, tr.operator().Do(testenv.Within(t), "account:42", succeed))
}

func (s *sqlSite) testHungRollback(t *testing.T, c sqlservice.Config) {
	c.Fail = true
	tr := s.newTrial(t, c, "ROLLBACK")
	tr.limitReads()
	first := tr.start()
	tr.awaitStall()
	first.hangUp()
	require.Equal(t, "the deposit is refused", first.result())
	tr.requireWrites(0)
}

// Before the commit, a cancellation frees the lock although the database hangs, and nothing is applied later.
func (s *sqlSite) testHungStatement(t *testing.T, c sqlservice.Config, statement string) {
	tr := s.newTrial(t, c, statement)
	first := tr.start()
	tr.awaitStall()
	first.hangUp()
	require.Contains(t, first.result(), context.Canceled.Error())
	require.Equal(t, succeeded, tr.start().result())
	tr.requireWrites(1)
}

// A holder that loses its lock stops waiting for a connection.
func (s *sqlSite) testExhaustedPool(t *testing.T, c sqlservice.Config) {
	c.Exhausted = true
	tr := s.newTrial(t, c, "COMMIT")
	tr.proxy.release()
	first := tr.start()
	first.await(sqlservice.Began)
	tr.breakLock()
	require.Contains(t, first.result(), context.Canceled.Error())
	tr.config.Exhausted = false
	require.Equal(t, succeeded, tr.start().result())
	tr.requireWrites(1)
}

// A shutdown ends the lock's context, but the lock is still held, so a write that is meant to go on must commit.
func (s *sqlSite) testWriteAfterShutdown(t *testing.T, c sqlservice.Config) {
	c.Program = "write after shutdown"
	tr := s.newTrial(t, c, "COMMIT")
	tr.proxy.release()
	require.Equal(t, succeeded, tr.start().result())
	tr.requireWrites(1)
}

// The holder stalls until its lock has expired, and finds the reply to its write when it resumes.
// The recipe for handlers gives inTx a derived context, which may not have ended by then.
func (s *sqlSite) testStalledHolder(t *testing.T, c sqlservice.Config) {
	c.Program = "handler"
	tr := s.newTrial(t, c, "UPDATE")
	first := tr.start()
	tr.awaitStall()
	first.signal(syscall.SIGSTOP)
	require.Equal(t, succeeded, tr.start().result())
	tr.proxy.release()
	await(t, "the late write", func() bool {
		var balance int
		return tr.db.QueryRow("SELECT balance FROM "+tr.config.Table+" FOR UPDATE NOWAIT").Scan(&balance) != nil
	})
	first.signal(syscall.SIGCONT)
	require.NotEqual(t, succeeded, first.result())
	tr.requireWrites(1)
}

// Two requests pay for one order, each after checking that it is unpaid. The standby lags meanwhile.
func TestOnlyReadFromPrimarySeesPreviousHolder(t *testing.T) {
	t.Parallel()
	pages := readFiles(t, ".md")
	require.Contains(t, pages["docs/usage.md"], "read from the primary")
	require.Contains(t, pages["docs/migration.md"], "lagging replica")

	primaryServer, standbyServer := redistest.StartReplicatedPostgres(t)
	primary, standby := openPostgres(t, primaryServer), openPostgres(t, standbyServer)
	execute(t, primary, "CREATE TABLE payment (order_id TEXT)")
	payments := func(db *sql.DB, order string) (n int, err error) {
		err = db.QueryRowContext(t.Context(), "SELECT count(*) FROM payment WHERE order_id = $1", order).Scan(&n)
		return n, err
	}
	await(t, "the table on the standby", func() bool { _, err := payments(standby, ""); return err == nil })
	execute(t, standby, "SELECT pg_wal_replay_pause()")
	await(t, "the pause", func() bool {
		var state string
		return standby.QueryRow("SELECT pg_get_wal_replay_pause_state()").Scan(&state) == nil && state == "paused"
	})

	locker := lock.New(redistest.Start(t, redistest.Redis7).Client(t), lock.WithGracePeriod(0))
	defer testenv.Settle(t, locker)
	for order, c := range map[string]struct {
		reader *sql.DB
		want   int
	}{"primary": {primary, 1}, "standby": {standby, 2}} {
		for range 2 {
			require.NoError(t, locker.Do(t.Context(), order, func(ctx context.Context) error {
				if n, err := payments(c.reader, order); err != nil || n > 0 {
					return err
				}
				_, err := primary.ExecContext(ctx, "INSERT INTO payment VALUES ($1)", order)
				return err
			}))
		}
		require.Equal(t, c.want, testenv.Must(payments(primary, order)), "after reading from the %s", order)
	}
}
