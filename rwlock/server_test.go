package rwlock_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
)

// awaitWaiters waits until n processes are queued for name.
func awaitWaiters(t *testing.T, rdb redis.UniversalClient, name string, n int64) {
	t.Helper()
	_, queue := keys(name)
	queued := func() bool { return rdb.LLen(t.Context(), queue).Val() == n }
	require.Eventually(t, queued, 30*time.Second, time.Millisecond)
}

func TestHoldersNeverConflictOnServers(t *testing.T) {
	onServers(t, func(t *testing.T, client func(*testing.T) redis.UniversalClient) {
		name := rand.Text()
		var guard sync.RWMutex // its Try methods fail if conflicting holders overlap
		var last lock.Fence
		read := func(context.Context) error {
			if assert.True(t, guard.TryRLock()) {
				time.Sleep(time.Millisecond)
				guard.RUnlock()
			}
			return nil
		}
		write := func(ctx context.Context) error {
			if lk, _ := lock.FromContext(ctx); assert.True(t, guard.TryLock()) {
				assert.Greater(t, lk.Fence(), last)
				last = lk.Fence()
				time.Sleep(time.Millisecond)
				guard.Unlock()
			}
			return nil
		}
		var all sync.WaitGroup
		repeat := func(l *lock.Locker, section func(context.Context) error) {
			for range 20 {
				assert.NoError(t, l.Do(testenv.Within(t), name, section))
			}
		}
		for range 2 {
			p := newProcess(t, client(t), lock.WithFencing())
			all.Go(func() { repeat(p.write, write) })
			for range 5 {
				all.Go(func() { repeat(p.read, read) })
			}
		}
		all.Wait()
	})
}

// callsOnServer returns how many commands a server has run, also inside scripts.
func callsOnServer(t *testing.T, rdb *redis.Client) int {
	t.Helper()
	stats := testenv.Must(rdb.InfoMap(t.Context(), "stats").Result())
	return testenv.Must(strconv.Atoi(stats["Stats"]["total_commands_processed"]))
}

func TestManyReadersRunTogetherAtLinearCost(t *testing.T) {
	n := testenv.Scale(10_000, 500)
	if redistest.Race {
		n = 500
	}
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	p := newProcess(t, rdb, lock.WithTTL(time.Minute))
	first := testenv.Acquire(t, p.write, "n")
	before := callsOnServer(t, rdb)

	var waiting atomic.Int64
	read := p.read.With(lock.WithObserver(func(e lock.Event) {
		if e.Kind == lock.Waiting {
			waiting.Add(1)
		}
	}))
	var inside, all sync.WaitGroup
	inside.Add(n)
	leave := make(chan struct{})
	for range n {
		all.Go(func() {
			lk, err := read.Acquire(testenv.Within(t), "n")
			inside.Done()
			if <-leave; assert.NoError(t, err) {
				assert.NotErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			}
		})
	}
	require.Eventually(t, func() bool { return waiting.Load() == int64(n) }, 30*time.Second, time.Millisecond)
	awaitWaiters(t, rdb, "n", 1)
	all.Go(func() { assert.NoError(t, p.write.Do(testenv.Within(t), "n", succeed)) })
	awaitWaiters(t, rdb, "n", 2)

	testenv.Release(t, first)
	inside.Wait()
	assert.Len(t, testenv.Must(p.read.Inspect(t.Context(), "n")).Readers, n)
	close(leave)
	all.Wait()
	require.Less(t, callsOnServer(t, rdb)-before, 100*n)
}

func TestReaderBeyondLimitWaitsForAnother(t *testing.T) {
	testenv.SkipIfShort(t, "stores many readers")
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	hash, _ := keys("n")
	fields := make(map[string]string)
	for i := range rwlock.MaxReaders - 1 {
		fields[strconv.Itoa(i)] = fmt.Sprintf("%d read", time.Now().Add(time.Hour).UnixMilli())
	}
	require.NoError(t, rdb.HSet(t.Context(), hash, fields).Err())

	p := newProcess(t, rdb)
	last := testenv.Acquire(t, p.read, "n")
	requireHeld(t, p.read)
	done := make(chan error)
	go func() { done <- p.read.Do(testenv.Within(t), "n", succeed) }()
	awaitWaiters(t, rdb, "n", 1)
	testenv.Release(t, last)
	require.NoError(t, <-done)
}

func TestHoldersOutlastFullMemory(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			rdb, ctx := redistest.Start(t, kind).Client(t), t.Context()
			p := newProcess(t, rdb)
			reader := testenv.Acquire(t, p.read, "n")
			done := make(chan error)
			go func() { done <- p.write.Do(testenv.Within(t), "n", succeed) }()
			awaitWaiters(t, rdb, "n", 1)

			require.NoError(t, rdb.ConfigSet(ctx, "maxmemory", "1").Err())
			require.NoError(t, reader.Extend(ctx, time.Minute))
			require.ErrorContains(t, p.read.TryDo(ctx, "free", succeed), "OOM")
			testenv.Release(t, reader)
			require.NoError(t, <-done)
		})
	}
}

// A replica may still list an entry that the primary has granted.
func TestReplicaRefusesWaitersCheck(t *testing.T) {
	ctx, primary := t.Context(), redistest.Start(t, redistest.Redis7)
	admin, rdb := primary.Client(t), primary.StartReplica(t).Client(t)
	var key driver.Key
	key.Lock, key.Queue = keys("n")
	entries := []string{"first 1000 0  0 0 channel:read", "second 1000 0  0 0 channel:read"}
	subscription := rdb.SSubscribe(ctx, "channel:read")
	defer subscription.Close()
	testenv.Must(subscription.Receive(ctx))
	testenv.Must(newProcess(t, admin).write.Claim(ctx, "n", "", time.Hour))
	require.NoError(t, admin.RPush(ctx, key.Queue, entries).Err())
	awaitWaiters(t, rdb, "n", 2)

	read, _ := rwlock.NewStores(rdb)
	_, err := read.Acquire(ctx, driver.AcquireRequest{
		Key: key, Token: "second", TTL: time.Second, Wait: true, Entry: entries[1],
	})
	require.ErrorContains(t, err, "READONLY")
}

func TestReaderThatMayNotPublishDoesNotPassWriter(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	denied := newProcess(t, testenv.User(t, server, "denied", "+@all", "~*", "resetchannels"))
	rdb := server.Client(t)
	p := newProcess(t, rdb)
	reader := testenv.Acquire(t, denied.read, "n")
	done, leave := make(chan error, 1), make(chan struct{})
	finish := sync.OnceFunc(func() { close(leave) })
	defer finish()
	go func() {
		done <- p.write.Do(testenv.Within(t), "n", func(context.Context) error { <-leave; return nil })
	}()
	awaitWaiters(t, rdb, "n", 1)

	testenv.Release(t, reader)
	requireHeld(t, denied.read)
	requireHeld(t, denied.read)
	finish()
	require.NoError(t, <-done)
}

func TestQueuedWriterLearnsThatItsCounterIsInvalid(t *testing.T) {
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	p := newProcess(t, rdb, lock.WithFencing())
	reader := testenv.Acquire(t, p.read, "n")
	done := make(chan error)
	go func() { done <- p.write.Do(testenv.Within(t), "n", succeed) }()
	awaitWaiters(t, rdb, "n", 1)
	require.NoError(t, rdb.Set(t.Context(), schema.FenceKey(schema.ReadWriteNamespace, "n"), "text", 0).Err())

	testenv.Release(t, reader)
	require.ErrorContains(t, <-done, "not an integer")
	require.NoError(t, p.read.Do(testenv.Within(t), "n", succeed))
}
