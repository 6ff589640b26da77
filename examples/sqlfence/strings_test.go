package sqlfence

import (
	"io"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/locktest"
)

// withReusedID calls f with an ID whose memory is then overwritten.
func withReusedID[T any](id string, f func(id string) T) T {
	buffer := []byte(id)
	defer clear(buffer)
	return f(unsafe.String(&buffer[0], len(buffer)))
}

func TestAccountsKeepNoCallerMemory(t *testing.T) {
	db := open(t, "sqlite", sqliteSource(t))
	createTable(t, db)
	accounts, ctx := SQLite(db), t.Context()
	row := withReusedID("alice", func(id string) *Row { return accounts.Row(id, 5) })
	require.NoError(t, row.Write(ctx, 1))

	store := locktest.New(t)
	store.Fail(1, driver.Permanent(io.EOF))
	for _, call := range []func(id string) error{
		func(id string) error { return accounts.Write(ctx, id, 2, 4) },
		func(id string) error { return accounts.Put(ctx, id, 2, 4) },
		func(id string) error { _, err := accounts.Read(ctx, id, 4); return err },
		func(id string) error { return accounts.Recover(ctx, lock.NewWithStore(store), id) },
	} {
		require.ErrorContains(t, withReusedID("alice", call), `"alice"`)
	}
}
