package sqlfence

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestRetryOfFirstWrite(t *testing.T) {
	onEachLossy(t, func(t *testing.T, accounts *Accounts, link *lossyLink) {
		withEachSetter(t, accounts, func(t *testing.T, set setter) {
			ctx := t.Context()
			failed := func(fence lock.Fence, loss error) *Row {
				holder := accounts.Row("alice", fence)
				link.next = loss
				require.ErrorIs(t, set(holder, ctx, int64(fence)), loss)
				return holder
			}

			require.NoError(t, set(failed(7, errLostRequest), ctx, 7))
			requireRow(t, accounts, "alice", 7, 7)

			// The holder cannot tell the next two cases apart.
			requireRefused(t, failed(8, errLostReply), set, ErrInDoubt)
			requireRow(t, accounts, "alice", 8, 8)

			holder := failed(9, errLostRequest)
			require.NoError(t, set(accounts.Row("alice", 9), ctx, 50))
			requireRefused(t, holder, set, ErrInDoubt)
			requireRow(t, accounts, "alice", 50, 9)
		})
	})
}

func TestRetryOfFirstReadAdmitsNoSecondHolder(t *testing.T) {
	onEachLossy(t, func(t *testing.T, accounts *Accounts, link *lossyLink) {
		ctx := t.Context()
		first, second := accounts.Row("alice", 8), accounts.Row("alice", 8)
		_, err := first.Read(ctx)
		require.NoError(t, err)

		link.next = errLostReply
		_, err = second.Read(ctx)
		require.ErrorIs(t, err, errLostReply)
		requireRefused(t, second, (*Row).Write, lock.ErrStale)

		require.NoError(t, first.Write(ctx, 101))
		requireRow(t, accounts, "alice", 101, 8)
	})
}

func TestRetryOfLaterWrite(t *testing.T) {
	onEachLossy(t, func(t *testing.T, accounts *Accounts, link *lossyLink) {
		withEachSetter(t, accounts, func(t *testing.T, set setter) {
			ctx := t.Context()
			failed := func(fence lock.Fence) *Row {
				holder := accounts.Row("alice", fence)
				require.NoError(t, set(holder, ctx, 1))
				link.next = errLostReply
				require.ErrorIs(t, set(holder, ctx, 2), errLostReply)
				return holder
			}

			retried := failed(7)
			require.NoError(t, set(retried, ctx, 2))
			overtaken := failed(8)
			require.NoError(t, set(accounts.Row("alice", 9), ctx, 3))

			requireRefused(t, retried, set, lock.ErrStale)
			requireRefused(t, overtaken, set, ErrInDoubt)
			requireRow(t, accounts, "alice", 3, 9)
		})
	})
}

// onEachLossy is onEach with a link that can lose a request or a reply.
func onEachLossy(t *testing.T, test func(t *testing.T, accounts *Accounts, link *lossyLink)) {
	for _, d := range databases {
		t.Run(d.name, func(t *testing.T) {
			source := d.source(t)
			direct := open(t, d.driver, source)
			createTable(t, direct)
			link := &lossyLink{driver: direct.Driver(), source: source}
			db := sql.OpenDB(link)
			defer db.Close()
			test(t, d.accounts(db), link)
		})
	}
}

var (
	errLostRequest = errors.New("lost request")
	errLostReply   = errors.New("lost reply")
)

// lossyLink connects to a real database. If next is set, the next commit, or
// the next write outside a transaction, fails with it.
type lossyLink struct {
	driver driver.Driver
	source string
	next   error
}

func (l *lossyLink) Driver() driver.Driver { return l.driver }

func (l *lossyLink) Connect(context.Context) (driver.Conn, error) {
	conn, err := l.driver.Open(l.source)
	return &lossyConn{Conn: conn, link: l}, err
}

func (l *lossyLink) takeLoss() error {
	loss := l.next
	l.next = nil
	return loss
}

// lossyConn is a connection, and also its current transaction.
type lossyConn struct {
	driver.Conn
	link *lossyLink
	tx   driver.Tx
}

func (c *lossyConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	var loss error
	if c.tx == nil {
		loss = c.link.takeLoss()
	}
	if loss == errLostRequest {
		return nil, loss
	}
	statement, err := c.Prepare(query)
	if err != nil {
		return nil, err
	}
	defer statement.Close()
	result, err := statement.(driver.StmtExecContext).ExecContext(ctx, args)
	return result, errors.Join(err, loss)
}

func (c *lossyConn) BeginTx(ctx context.Context, opts driver.TxOptions) (_ driver.Tx, err error) {
	c.tx, err = c.Conn.(driver.ConnBeginTx).BeginTx(ctx, opts)
	return c, err
}

func (c *lossyConn) Commit() error {
	defer func() { c.tx = nil }()
	loss := c.link.takeLoss()
	if loss == errLostRequest {
		return errors.Join(c.tx.Rollback(), loss)
	}
	return errors.Join(c.tx.Commit(), loss)
}

func (c *lossyConn) Rollback() error {
	defer func() { c.tx = nil }()
	return c.tx.Rollback()
}
