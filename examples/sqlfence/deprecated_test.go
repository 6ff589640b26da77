package sqlfence

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestWriteAfterLostLease(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx := t.Context()
		m, client := newRedis(t)
		a := lock.New(client(), lock.WithFencing())
		b := lock.New(client(), lock.WithFencing())

		old, err := a.Acquire(ctx, "account:alice")
		require.NoError(t, err)
		require.NoError(t, accounts.Write(ctx, "alice", 90, old.Fence()))

		m.FastForward(time.Minute) // as if A had been paused for longer than its TTL
		next, err := b.Acquire(ctx, "account:alice")
		require.NoError(t, err)
		require.Greater(t, next.Fence(), old.Fence())
		require.NoError(t, accounts.Write(ctx, "alice", 70, next.Fence()))

		require.ErrorIs(t, accounts.Write(ctx, "alice", 80, old.Fence()), lock.ErrStale)
		require.ErrorIs(t, accounts.Put(ctx, "alice", 80, old.Fence()), lock.ErrStale)
		requireRow(t, accounts, "alice", 70, next.Fence())

		require.ErrorIs(t, old.Release(ctx), lock.ErrLost)
		require.NoError(t, next.Release(ctx))
	})
}

func TestWriteRepeatedWithSameFence(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx := t.Context()
		for _, balance := range []int64{1, 2, 2} { // a repeated value succeeds, though MySQL counts no row
			require.NoError(t, accounts.Write(ctx, "alice", balance, 7))
			requireRow(t, accounts, "alice", balance, 7)
		}
		for _, balance := range []int64{3, 4, 4} {
			require.NoError(t, accounts.Put(ctx, "alice", balance, 7))
			requireRow(t, accounts, "alice", balance, 7)
		}
	})
}

func TestWriteAcceptsOldFenceUntilSuperseded(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx := t.Context()
		require.NoError(t, accounts.Write(ctx, "alice", 1, 7), "the row cannot know whether 8 has been granted")
		require.NoError(t, accounts.Write(ctx, "alice", 2, 8))
		require.ErrorIs(t, accounts.Write(ctx, "alice", 3, 7), lock.ErrStale)
		requireRow(t, accounts, "alice", 2, 8)
	})
}

func TestReadFencesOffOlderHolders(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx := t.Context()
		for range 2 { // a holder may read more than once
			balance, err := accounts.Read(ctx, "alice", 8)
			require.NoError(t, err)
			require.EqualValues(t, 100, balance)
		}
		require.ErrorIs(t, accounts.Write(ctx, "alice", 90, 7), lock.ErrStale)
		_, err := accounts.Read(ctx, "alice", 7)
		require.ErrorIs(t, err, lock.ErrStale)
		_, err = accounts.Read(ctx, "nobody", 8)
		require.ErrorIs(t, err, ErrNoAccount)
		requireRow(t, accounts, "alice", 100, 8)
	})
}

func TestPutCreatesFencedRow(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx := t.Context()
		require.NoError(t, accounts.Put(ctx, "bob", 10, 8))
		require.ErrorIs(t, accounts.Put(ctx, "bob", 20, 7), lock.ErrStale)
		require.ErrorIs(t, accounts.Write(ctx, "bob", 20, 7), lock.ErrStale)
		requireRow(t, accounts, "bob", 10, 8)

		_, err := accounts.db.Exec(accounts.oldSQL().upsert, "bob", 20, 7) // as Put, but nothing is rolled back
		require.NoError(t, err)
		requireRow(t, accounts, "bob", 10, 8)
		require.NoError(t, accounts.Put(ctx, "bob", 30, 9))
		requireRow(t, accounts, "bob", 30, 9)
	})
}

// A MySQL transaction reads from the snapshot of its first read. The fence must still be
// the latest, or a refused upsert would appear to have won.
func TestFenceQueryBypassesMySQLSnapshot(t *testing.T) {
	db := open(t, "mysql", mariadbSource(t))
	createTable(t, db)
	ctx, accounts := t.Context(), MySQL(db)
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	var balance int64
	require.NoError(t, tx.QueryRow(accounts.oldSQL().balance, "alice").Scan(&balance))
	require.NoError(t, accounts.Put(ctx, "alice", 1, 8))

	_, err = tx.Exec(accounts.oldSQL().upsert, "alice", 2, 7)
	require.NoError(t, err)
	var fence lock.Fence
	require.NoError(t, tx.QueryRow(accounts.sql.fence, "alice").Scan(&fence))
	require.EqualValues(t, 8, fence)
}

func TestWriteComparesFencesNumerically(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx := t.Context()
		for _, fence := range []lock.Fence{9, 10, 1<<53 + 1, 1<<53 + 2, 1<<63 - 1} {
			require.NoError(t, accounts.Write(ctx, "alice", int64(fence), fence))
			require.ErrorIs(t, accounts.Write(ctx, "alice", 0, fence-1), lock.ErrStale)
			require.NoError(t, accounts.Put(ctx, "bob", int64(fence), fence))
			require.ErrorIs(t, accounts.Put(ctx, "bob", 0, fence-1), lock.ErrStale)
			requireRow(t, accounts, "alice", int64(fence), fence)
			requireRow(t, accounts, "bob", int64(fence), fence)
		}
	})
}

func TestWriteMissingAccount(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		err := accounts.Write(t.Context(), "nobody", 1, 1)
		require.ErrorIs(t, err, ErrNoAccount)
		require.NotErrorIs(t, err, lock.ErrStale)

		// An older holder may create the row after the UPDATE found none. The account
		// still counts as missing.
		require.NoError(t, accounts.Put(t.Context(), "nobody", 1, 1))
		require.ErrorIs(t, accounts.whyNoRow(t.Context(), "nobody", 2), ErrNoAccount)
	})
}

func TestWriteWithoutFence(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		require.ErrorIs(t, accounts.Write(t.Context(), "alice", 1, 0), lock.ErrNoFence)
		require.ErrorIs(t, accounts.Put(t.Context(), "alice", 1, 0), lock.ErrNoFence)
		requireRow(t, accounts, "alice", 100, 0)
	})
}

func TestWriteDatabaseError(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, accounts.Write(ctx, "alice", 1, 1), context.Canceled)
		require.ErrorIs(t, accounts.Put(ctx, "alice", 1, 1), context.Canceled)

		_, err := accounts.db.Exec(`DROP TABLE account`)
		require.NoError(t, err)
		for _, write := range []func(context.Context, string, int64, lock.Fence) error{accounts.Write, accounts.Put} {
			err = write(t.Context(), "alice", 1, 1)
			require.Error(t, err)
			require.NotErrorIs(t, err, lock.ErrStale)
			require.NotErrorIs(t, err, ErrNoAccount)
		}
	})
}

// The next two tests use the statements without a lock: the highest fence wins, whatever
// the order of the writers.
func TestWriteConcurrent(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		requireNewestWins(t, accounts, "alice", accounts.Write)
	})
}

func TestPutConcurrent(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		for _, id := range []string{"bob", "carol", "dave", "erin", "frank"} {
			requireNewestWins(t, accounts, id, accounts.Put)
		}
	})
}

func requireNewestWins(
	t *testing.T, a *Accounts, id string, write func(context.Context, string, int64, lock.Fence) error,
) {
	t.Helper()
	const writers = 16
	errs := make([]error, writers+1)
	var wg sync.WaitGroup
	for _, f := range rand.Perm(writers) {
		fence := lock.Fence(f + 1)
		wg.Go(func() { errs[fence] = write(t.Context(), id, int64(fence)*10, fence) })
	}
	wg.Wait()
	require.NoError(t, errs[writers], "nobody has a newer fence")
	for _, err := range errs[1:] {
		if err != nil {
			require.ErrorIs(t, err, lock.ErrStale)
		}
	}
	requireRow(t, a, id, writers*10, writers)
}

// Several processes update one row under the lock. One is slow: its write after its lease
// has expired is refused, and no other write is lost.
func TestReadModifyWriteWithSlowHolder(t *testing.T) {
	onEach(t, func(t *testing.T, accounts *Accounts) {
		m, client := newRedis(t)
		deposit := func(ctx context.Context, amount int64, beforeWrite func()) error {
			held, _ := lock.FromContext(ctx)
			balance, err := accounts.Read(ctx, "alice", held.Fence())
			if err != nil {
				return err
			}
			beforeWrite()
			return accounts.Write(context.WithoutCancel(ctx), "alice", balance+amount, held.Fence())
		}
		others := func() {
			m.FastForward(time.Minute) // The slow process's lease expires.
			var wg sync.WaitGroup
			for range 4 {
				locker := lock.New(client(), lock.WithFencing())
				wg.Go(func() {
					for range 5 {
						assert.NoError(t, locker.Do(t.Context(), "account:alice", func(ctx context.Context) error {
							return deposit(ctx, 1, func() {})
						}))
					}
				})
			}
			wg.Wait()
		}

		slow := lock.New(client(), lock.WithFencing())
		err := slow.Do(t.Context(), "account:alice", func(ctx context.Context) error {
			return deposit(ctx, 1000, others)
		})
		require.ErrorIs(t, err, lock.ErrStale, "the slow one is refused")
		require.ErrorIs(t, err, lock.ErrLost)
		balance, err := accounts.Read(t.Context(), "alice", 1000)
		require.NoError(t, err)
		assert.EqualValues(t, 100+4*5, balance)
	})
}
