// The tests in the limits files reproduce the limits that the manual states,
// and apply the remedies that it gives.

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

const (
	prefix   = "{app}:"
	epochKey = prefix + "queue:epoch"
	lockKey  = prefix + "lock:job"

	// period is the TTL and the grace period. It is so long that no lease is
	// renewed or expires during a test.
	period = 10 * time.Minute

	timeout = time.Minute // of each wait
)

// newLocker returns a Locker with a grace period.
func newLocker(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	return lock.New(rdb, lock.WithPrefix(prefix), lock.WithTTL(period), lock.WithGracePeriod(period),
		lock.WithMaxWait(timeout), lock.WithLogger(slog.New(slog.DiscardHandler))).With(opts...)
}

// skipGracePeriod backdates the server's epoch, as if its grace period had passed.
func skipGracePeriod(t *testing.T, server *redistest.Server) {
	t.Helper()
	began := time.Now().Add(-2 * period).UnixMilli()
	do(t, server, "SET", epochKey, fmt.Sprint(replicationInfo(t, server, "master_replid"), " ", began))
}

func replicationInfo(t *testing.T, server *redistest.Server, field string) string {
	t.Helper()
	_, rest, _ := strings.Cut(do(t, server, "INFO", "replication"), "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}

// do runs a command on one server and returns its reply as text.
func do(t *testing.T, server *redistest.Server, args ...any) string {
	t.Helper()
	rdb := server.Client(t, func(o *redis.Options) { o.ReadTimeout = timeout })
	defer rdb.Close()
	reply, err := rdb.Do(t.Context(), args...).Result()
	require.NoError(t, err, args)
	return fmt.Sprint(reply)
}

func redisCLI(t *testing.T, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, redistest.Program(t, "redis-cli", "redis-tools"), args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// await polls until done returns true. Unlike require.Eventually, it calls done
// on the test's goroutine, so done may fail the test.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	deadline := time.After(timeout)
	for tick := time.Tick(20 * time.Millisecond); !done(); {
		select {
		case <-tick:
		case <-deadline:
			t.Fatal("timed out waiting for", what)
		}
	}
}

func acquire(t *testing.T, locker *lock.Locker) *lock.Lock {
	t.Helper()
	lk, err := locker.Acquire(t.Context(), "job")
	require.NoError(t, err)
	return lk
}

// requireSecondHolder requires that locker gets the lock while holder is valid.
func requireSecondHolder(t *testing.T, holder *lock.Lock, locker *lock.Locker) {
	t.Helper()
	second := acquire(t, locker)
	require.True(t, second.Valid())
	require.True(t, holder.Valid())
}

// requireRefused requires that locker is refused with want. It retries after
// other errors, which a change of topology can cause.
func requireRefused(t *testing.T, locker *lock.Locker, want error) {
	t.Helper()
	await(t, want.Error(), func() bool {
		_, err := locker.TryAcquire(t.Context(), "job")
		require.Error(t, err, "the lock was granted")
		return errors.Is(err, want)
	})
}

func TestFailback(t *testing.T) {
	// failOver promotes a replica and leaves the old primary running. The holder
	// acquires its lock on the new primary.
	failOver := func(t *testing.T) (old, current *redistest.Server, holder *lock.Lock) {
		old = redistest.Start(t, redistest.Redis7)
		current = old.StartReplica(t)
		skipGracePeriod(t, old)
		do(t, current, "REPLICAOF", "NO", "ONE")
		current.StartReplica(t)
		skipGracePeriod(t, current)
		return old, current, acquire(t, newLocker(current.Client(t), lock.WithReplicas(1)))
	}

	t.Run("to a stale primary admits a second holder", func(t *testing.T) {
		old, current, holder := failOver(t)
		current.Kill()
		old.StartReplica(t)
		requireSecondHolder(t, holder, newLocker(old.Client(t), lock.WithReplicas(1)))
	})
	t.Run("after deleting the epoch key starts a grace period", func(t *testing.T) {
		old, current, _ := failOver(t)
		current.Kill()
		do(t, old, "DEL", epochKey)
		old.StartReplica(t)
		requireRefused(t, newLocker(old.Client(t), lock.WithReplicas(1)), lock.ErrGracePeriod)
	})
	t.Run("after resynchronizing keeps the lock", func(t *testing.T) {
		old, current, _ := failOver(t)
		host, port, _ := net.SplitHostPort(current.Addr())
		do(t, old, "REPLICAOF", host, port)
		await(t, "both replicas", func() bool {
			return strings.Count(do(t, current, "INFO", "replication"), "state=online") == 2
		})
		host, port, _ = net.SplitHostPort(old.Addr())
		do(t, current, "FAILOVER", "TO", host, port)
		await(t, "the switchover", func() bool { return replicationInfo(t, old, "role") == "master" })

		require.Equal(t, "1", do(t, old, "EXISTS", lockKey))
		requireRefused(t, newLocker(old.Client(t), lock.WithReplicas(1)), lock.ErrGracePeriod)
	})
}

func TestRestoreAfterEvictionHidesOverlap(t *testing.T) {
	ctx, server := t.Context(), redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	skipGracePeriod(t, server)
	first := acquire(t, newLocker(rdb, lock.WithClockFencing()))
	do(t, server, "DEL", lockKey) // as an eviction does
	second := acquire(t, newLocker(rdb, lock.WithClockFencing(), lock.WithTTL(period/2)))
	require.NoError(t, second.Fence().Set(ctx, rdb, "data", "second"))

	server.StartReplica(t) // the first replica starts a grace period
	require.NoError(t, first.Extend(ctx, period))

	require.ErrorIs(t, first.Fence().Set(ctx, rdb, "data", "first"), lock.ErrStale, "fencing still protects")
	require.ErrorIs(t, second.Release(ctx), lock.ErrLost)
	require.NoError(t, first.Release(ctx))
}

func TestClearingPrefix(t *testing.T) {
	// clearUnder deletes the keys under a prefix while the lock is held. It stops
	// short of the epoch key, which SCAN may return last.
	clearUnder := func(t *testing.T, cleared string) (holder *lock.Lock, contender *lock.Locker) {
		server := redistest.Start(t, redistest.Redis7)
		rdb := server.Client(t)
		skipGracePeriod(t, server)
		holder = acquire(t, newLocker(rdb))
		keys, _, err := rdb.Scan(t.Context(), 0, cleared+"*", 1000).Result()
		require.NoError(t, err)
		for _, key := range keys {
			if key != epochKey {
				do(t, server, "DEL", key)
			}
		}
		return holder, newLocker(rdb)
	}

	t.Run("of the locks admits a second holder", func(t *testing.T) {
		holder, contender := clearUnder(t, prefix)
		requireSecondHolder(t, holder, contender)
	})
	t.Run("of another application does not", func(t *testing.T) {
		_, contender := clearUnder(t, "{cache}:")
		requireRefused(t, contender, lock.ErrHeld)
	})
}

func TestBackupWithoutReplicas(t *testing.T) {
	t.Run("by redis-cli starts a grace period", func(t *testing.T) {
		server := redistest.Start(t, redistest.Redis7)
		skipGracePeriod(t, server)
		redisCLI(t, "-u", "redis://"+server.Addr(), "--rdb", filepath.Join(t.TempDir(), "dump.rdb"))
		requireRefused(t, newLocker(server.Client(t)), lock.ErrGracePeriod)
	})
	t.Run("by BGSAVE does not", func(t *testing.T) {
		server := redistest.Start(t, redistest.Redis7)
		skipGracePeriod(t, server)
		do(t, server, "BGSAVE")
		await(t, "the snapshot", func() bool {
			return strings.Contains(do(t, server, "INFO", "persistence"), "rdb_bgsave_in_progress:0")
		})
		acquire(t, newLocker(server.Client(t)))
	})
}

func TestMinHoldAfterHandover(t *testing.T) {
	// resume passes a lock with a minimum hold to a Locker with opts, which
	// releases it. It returns the lock's state.
	resume := func(t *testing.T, opts ...lock.Option) lock.Info {
		ctx, locker := t.Context(), lock.New(redistest.Start(t, redistest.Redis7).Client(t), lock.WithTTL(period))
		ticket, err := acquire(t, locker.With(lock.WithMinHold(period))).Handover(ctx)
		require.NoError(t, err)
		resumed, err := locker.With(opts...).Resume(ctx, ticket)
		require.NoError(t, err)
		require.NoError(t, resumed.Release(ctx))
		info, err := locker.Inspect(ctx, "job")
		require.NoError(t, err)
		return info
	}

	t.Run("is not in the ticket", func(t *testing.T) {
		require.False(t, resume(t).Kept)
	})
	t.Run("applies if the worker sets it", func(t *testing.T) {
		require.True(t, resume(t, lock.WithMinHold(period)).Kept)
	})
}
