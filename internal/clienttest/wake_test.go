package clienttest_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// rounds passes a lock between a and b, and fails if waiters are as slow as
// they would be by polling.
func rounds(t *testing.T, n int, name string, a, b *lock.Locker, servers ...*redistest.Server) {
	t.Helper()
	var waited time.Duration
	held := testenv.Acquire(t, a, name)
	for i := range n {
		next := []*lock.Locker{b, a}[i%2]
		w := sleeper(t, next, name, servers...)
		start := time.Now()
		testenv.Release(t, held)
		held = w.Lock(t)
		waited += time.Since(start)
	}
	testenv.Release(t, held)
	require.Less(t, waited, time.Duration(n)*400*time.Millisecond, "polling would take at least 750 ms per round")
}

func TestReleaseWakesWaiterOnServers(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		server := redistest.Shared(t, kind)
		for _, protocol := range []int{2, 3} {
			opt := func(o *redis.Options) { o.Protocol = protocol }
			rounds(t, 10, fmt.Sprint("woken", protocol),
				lock.New(server.Client(t, opt)), lock.New(server.Client(t, opt), lock.WithFencing()), server)
		}
	}
}

func TestReleaseWakesClusterAndPlainClients(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	for i := range 6 {
		name := fmt.Sprint("woken", i)
		home := owner(t, cluster, name)
		plain := home.Client(t)
		clusterwide := lock.New(cluster.Client(t))
		rounds(t, 6, name, clusterwide, lock.New(plain), home)
		testenv.Settle(t, clusterwide)
	}
}

func TestAcquireResubscribesAfterClientKill(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	there, here := lock.New(cluster.Client(t)), lock.New(cluster.Client(t))
	for range 3 {
		var held []*lock.Lock
		var waiters []*testenv.Waiter
		var names []string
		for i := range 12 { // several slots of each node
			names = append(names, fmt.Sprint("killed", i))
			held = append(held, testenv.Acquire(t, there, names[i]))
			waiters = append(waiters, sleeper(t, here, names[i], cluster.Servers...))
		}
		for _, s := range cluster.Servers {
			require.NoError(t, s.Client(t).Do(t.Context(), "CLIENT", "KILL", "TYPE", "pubsub").Err())
		}
		for i, name := range names {
			awaitListener(t, name, owner(t, cluster, name))
			testenv.Release(t, held[i])
			testenv.Release(t, waiters[i].Lock(t))
		}
		testenv.Settle(t, here)
	}
}

func TestAcquireFollowsSlotMigration(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	there, here := lock.New(cluster.Client(t)), lock.New(cluster.Client(t))
	lk := testenv.Acquire(t, there, "moving")
	from := owner(t, cluster, "moving")
	w := sleeper(t, here, "moving", from)
	to := cluster.Servers[(slices.Index(cluster.Servers, from)+1)%3]
	move(t, cluster, "lock:moving", from, to)
	awaitListener(t, "moving", to)
	start := time.Now()
	testenv.Release(t, lk)
	testenv.Release(t, w.Lock(t))
	require.Less(t, time.Since(start), 20*time.Second)
}

// move migrates the slot of key with all its keys, which may be in use.
func move(t *testing.T, cluster *redistest.Cluster, key string, from, to *redistest.Server) {
	t.Helper()
	ctx, slot := t.Context(), schema.Slot(key)
	id := func(s *redistest.Server) string { return s.Client(t).ClusterMyID(ctx).Val() }
	do := func(s *redistest.Server, args ...any) {
		require.NoError(t, s.Client(t).Do(ctx, args...).Err(), "%v", args)
	}
	do(to, "CLUSTER", "SETSLOT", slot, "IMPORTING", id(from))
	do(from, "CLUSTER", "SETSLOT", slot, "MIGRATING", id(to))
	host, port, _ := strings.Cut(to.Addr(), ":")
	for {
		all, err := from.Client(t).ClusterGetKeysInSlot(ctx, slot, 100).Result()
		require.NoError(t, err)
		if len(all) == 0 {
			break
		}
		for _, key := range all {
			_ = from.Client(t).Do(ctx, "MIGRATE", host, port, key, 0, 5000).Err() // it may be gone by now
		}
	}
	for _, s := range append([]*redistest.Server{to, from}, cluster.Servers...) {
		do(s, "CLUSTER", "SETSLOT", slot, "NODE", id(to))
	}
}

func TestAcquireSurvivesServerRestart(t *testing.T) {
	t.Parallel()
	// The locks must survive the crash, and with the default appendfsync a slow disk could lose them.
	server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes", "--appendfsync", "always")
	there, here := lock.New(server.Client(t), lock.WithTTL(30*time.Second)), lock.New(server.Client(t))
	lk := testenv.Acquire(t, there, "n")
	w := sleeper(t, here, "n", server)
	server.Restart(t)
	awaitListener(t, "n", server)
	require.NoError(t, lk.Extend(testenv.Within(t), time.Minute))
	testenv.Release(t, lk)
	testenv.Release(t, w.Lock(t))
}

// Without permission to subscribe or publish, waiters poll and each denial is
// logged once.
func TestAcquirePollsWhenPubSubDenied(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	mute := testenv.User(t, server, "mute", "resetchannels", "+@all", "~*")
	var log testenv.LogBuffer
	l := lock.New(mute, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	listening := lock.New(server.Client(t)) // may publish, but l cannot subscribe
	takeTurns := func() {
		lk := testenv.Acquire(t, l, "n")
		next := make(chan *lock.Lock)
		go func() { next <- testenv.Acquire(t, listening, "n") }()
		awaitListener(t, "n", server)
		require.NoError(t, lk.Release(t.Context()))
		lk = <-next
		go func() { next <- testenv.Acquire(t, l, "n") }()
		time.AfterFunc(50*time.Millisecond, func() { _ = lk.Release(context.Background()) })
		testenv.Release(t, <-next)
	}
	// A release in a fairness window does not notice the denial, and a caller that
	// finds the lock free does not subscribe. So the first turns may log nothing.
	denials := []string{"cannot subscribe to releases", "cannot publish releases"}
	ctx := testenv.Within(t)
	for _, words := range denials {
		for !strings.Contains(log.String(), words) {
			require.NoError(t, ctx.Err(), "not logged: %s", words)
			takeTurns()
		}
	}
	testenv.Settle(t, l)
	admin := server.Client(t)
	require.NoError(t, admin.ACLLogReset(t.Context()).Err())

	for range 4 {
		takeTurns()
	}
	testenv.Settle(t, l)
	testenv.Settle(t, listening)
	require.Empty(t, testenv.Must(admin.ACLLog(t.Context(), 100).Result()), "a denied command was tried again")
	for _, words := range denials {
		require.Equal(t, 1, strings.Count(log.String(), words), log.String())
	}
}

func TestReleaseWakesWaitersWhenQueueDenied(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	var log testenv.LogBuffer
	process := func(name string) *lock.Locker {
		return lock.New(testenv.User(t, server, name, "+@all", "allchannels", "~lock:*"),
			lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	}
	a, b := process("a"), process("b")
	rounds(t, 10, "n", a, b, server)
	testenv.Settle(t, a)
	testenv.Settle(t, b)
	const words = "cannot use the wait queue"
	require.Eventually(t, func() bool {
		return strings.Contains(log.String(), words)
	}, 10*time.Second, time.Millisecond)
	require.LessOrEqual(t, strings.Count(log.String(), words), 2, "once per process")
}

// A waiter in another process gets the lock at the next release, however soon
// the releasing process acquires again.
func TestReleaseGrantsToRemoteWaiterFirst(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	hog, foreign := lock.New(server.Client(t)), lock.New(server.Client(t))
	for range 200 {
		lk := testenv.Acquire(t, hog, "n")
		w := sleeper(t, foreign, "n", server)
		window := testenv.NextFairnessWindow(testenv.SkipFairnessWindow())
		require.NoError(t, lk.Release(t.Context()))
		inWindow := !time.Now().Before(window) // a slow release may leave the lock free for anyone
		again := make(chan *lock.Lock, 1)
		go func() { again <- testenv.Acquire(t, hog, "n") }()
		select {
		case theirs := <-w.Result:
			require.NoError(t, w.Err)
			testenv.Release(t, theirs)
			testenv.Release(t, <-again)
		case ours := <-again:
			require.True(t, inWindow, "the process that released was first")
			testenv.Release(t, ours)
			testenv.Release(t, w.Lock(t))
		}
	}
}

// A contender is a child process whose goroutines compete for a lock and
// increment a counter non-atomically under it.
const (
	contenderAddr = "LOCK_TEST_CONTENDER_ADDR"
	contenderFor  = 2 * time.Second
)

// TestContenderProcess is the child's main function. It prints how many
// critical sections each goroutine completed.
func TestContenderProcess(t *testing.T) {
	addr := os.Getenv(contenderAddr)
	if addr == "" {
		t.Skip("runs only as a child of another test")
	}
	rdb := redis.NewClient(&redis.Options{Addr: addr, ContextTimeoutEnabled: true})
	defer rdb.Close()
	l := lock.New(rdb, lock.WithFencing())
	ctx, cancel := context.WithTimeout(context.Background(), contenderFor)
	defer cancel()
	var wg sync.WaitGroup
	counts := make([]int, 4)
	for i := range counts {
		wg.Go(func() {
			for ctx.Err() == nil {
				err := l.Do(ctx, "n", func(context.Context) error {
					if rdb.Incr(context.Background(), "inside").Val() != 1 {
						fmt.Println("two holders")
					}
					defer rdb.Decr(context.Background(), "inside")
					n, _ := rdb.Get(context.Background(), "count").Int()
					return rdb.Set(context.Background(), "count", n+1, 0).Err()
				})
				if err == nil {
					counts[i]++
				}
			}
		})
	}
	wg.Wait()
	require.NoError(t, l.Wait(testenv.Within(t)))
	fmt.Println("counts", strings.Trim(fmt.Sprint(counts), "[]"))
}

func TestDoIsFairAcrossProcesses(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	var children []*exec.Cmd
	var outputs []*bytes.Buffer
	for range 3 {
		cmd := exec.Command(os.Args[0], "-test.run=^TestContenderProcess$", "-test.timeout=2m", "-test.v")
		cmd.Env = append(os.Environ(), contenderAddr+"="+server.Addr())
		out := new(bytes.Buffer)
		cmd.Stdout, cmd.Stderr = out, out
		require.NoError(t, cmd.Start())
		children, outputs = append(children, cmd), append(outputs, out)
	}
	sum := 0
	for i, cmd := range children {
		require.NoError(t, cmd.Wait(), outputs[i].String())
		require.NotContains(t, outputs[i].String(), "two holders")
		_, line, ok := strings.Cut(outputs[i].String(), "counts ")
		require.True(t, ok, outputs[i].String())
		counts := make([]int, 4)
		_, err := fmt.Sscan(line, &counts[0], &counts[1], &counts[2], &counts[3])
		require.NoError(t, err)
		t.Log("sections of a process, by goroutine:", counts)
		for _, n := range counts {
			require.Positive(t, n, "every contender acquires")
			sum += n
		}
	}
	total, err := server.Client(t).Get(t.Context(), "count").Int()
	require.NoError(t, err)
	require.GreaterOrEqual(t, total, sum)
	require.LessOrEqual(t, total, sum+12, "the end interrupts at most one call per goroutine")
}

// A waiter also finds a free lock by polling, so the test listens beside it for
// the message of a release.
func TestListenHearsReleasesOnWrappedClusterClient(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	store := lock.NewStore(&houseClient{cluster.Client(t)})
	a, b := lock.New(&houseClient{cluster.Client(t)}), lock.NewWithStore(store)
	var held []*lock.Lock
	var waiters []*testenv.Waiter
	var woken [9]atomic.Bool
	for i := range woken { // at all primaries, and all at once
		name := fmt.Sprint("wrapped-", i)
		held = append(held, testenv.Acquire(t, a, name))
		waiters = append(waiters, sleeper(t, b, name, owner(t, cluster, name)))
		stop, err := store.Listen(testenv.Within(t), driver.Key{Lock: b.Key(name)}, func(from string) {
			if from != "" {
				woken[i].Store(true)
			}
		})
		require.NoError(t, err)
		defer stop()
	}
	for i, lk := range held {
		testenv.Release(t, lk)
		testenv.Release(t, waiters[i].Lock(t))
		require.Eventually(t, woken[i].Load, 30*time.Second, time.Millisecond, "no message for %s", lk.Name())
	}
}
