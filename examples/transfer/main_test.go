package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) {
	if config := os.Getenv(configVariable); config != "" {
		workerMain(config)
		return
	}
	testenv.Main(m)
}

type approveFunc = func(ctx context.Context, idempotencyKey string, t transfer) (bool, error)

func approveAll(context.Context, string, transfer) (bool, error) { return true, nil }

func balanceKey(account string) string { return prefix + "balance:" + account }
func outcomeKey(id string) string      { return prefix + "outcome:" + id }

// A bank is the example's data, as a sender sees it.
type bank struct {
	t   *testing.T
	rdb redis.UniversalClient
}

// newBank gives alice 100 and bob 0.
func newBank(t *testing.T, rdb redis.UniversalClient) bank {
	b := bank{t, rdb}
	b.set("alice", "100")
	b.set("bob", "0")
	return b
}

func (b bank) set(account, balance string) {
	b.t.Helper()
	require.NoError(b.t, b.rdb.Set(b.t.Context(), balanceKey(account), balance, 0).Err())
}

func (b bank) get(key string) string { return b.rdb.Get(b.t.Context(), key).Val() }

// send adds a message whose fields and values are the words of text.
func (b bank) send(text string) {
	b.t.Helper()
	require.NoError(b.t, b.rdb.XAdd(b.t.Context(), &redis.XAddArgs{Stream: stream, Values: strings.Fields(text)}).Err())
}

// idle reports whether every message has been delivered and acknowledged.
func (b bank) idle() bool {
	last := b.rdb.XRevRangeN(b.t.Context(), stream, "+", "-", 1).Val()
	groups := b.rdb.XInfoGroups(b.t.Context(), stream).Val()
	return len(last) == 1 && len(groups) == 1 && groups[0].LastDeliveredID == last[0].ID && groups[0].Pending == 0
}

func (b bank) awaitIdle() {
	b.t.Helper()
	require.Eventually(b.t, b.idle, time.Minute, 20*time.Millisecond, "a message is not acknowledged")
}

func (b bank) requireBalances(alice, bob string) {
	b.t.Helper()
	require.Equal(b.t, []string{alice, bob}, []string{b.get(balanceKey("alice")), b.get(balanceKey("bob"))})
}

// inBank runs test in virtual time. The bank's client bypasses the proxy.
func inBank(t *testing.T, test func(t *testing.T, w *testenv.World, b bank)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		test(t, w, newBank(t, redistest.MiniClient(t, w.Mini)))
	})
}

// start runs a worker until the test ends. stop shuts it down and waits for it.
func start(t *testing.T, rdb redis.UniversalClient, approve approveFunc) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(ctx, &worker{rdb: rdb, locker: lock.New(rdb), approve: approve})
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop
}

const thirty = "id t1 from alice to bob amount 30"

func TestRepeatedMessageIsAppliedOnceAndKeepsExpiry(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		w.Mini.SetTTL(balanceKey("alice"), time.Hour)
		w.Mini.SetTTL(balanceKey("bob"), time.Hour)
		b.send(thirty) // before the group exists
		stop := start(t, w.Client, approveAll)
		b.send(thirty)
		b.awaitIdle()
		stop()
		b.requireBalances("70", "30")
		require.Equal(t, "applied", b.get(outcomeKey("t1")))
		time.Sleep(keepOutcome - time.Minute)
		require.Equal(t, []string{outcomeKey("t1"), stream}, w.Mini.Keys())
	})
}

func TestLimitsAdmitTheirLastValue(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		b.set("bob", fmt.Sprint(int64(math.MaxInt64-100)))
		start(t, w.Client, approveAll)
		b.send("from alice to bob amount 100 id " + strings.Repeat("x", 100))
		b.awaitIdle()
		b.requireBalances("0", fmt.Sprint(int64(math.MaxInt64)))
	})
}

func TestRefusalIsReportedAndFinal(t *testing.T) {
	long := strings.Repeat("x", 101)
	for _, c := range []struct{ message, report string }{
		{"id t1 from alice to bob amount 101", "too little money"},
		{"id t1 from carol to bob amount 1", "unknown account"},
		{"id t1 from alice to carol amount 1", "unknown account"},
		{"id t1 from alice to text amount 1", "unknown account"},
		{"id t1 from alice to hash amount 1", "unknown account"},
		{"id t1 from alice to full amount 2", "overflow"},
		{"id t1 from alice to bob amount 13", "not approved"},
		{"id t1 from alice to alice amount 1", "the same"},
		{"id t1 from alice to bob amount 0", "positive"},
		{"id t1 from alice to bob amount -1", "positive"},
		{"id t1 from alice to bob amount 1.5", "positive"},
		{"id t1 from alice to bob amount 9223372036854775808", "positive"},
		{"id t1 from alice to bob", "positive"},
		{"from alice to bob amount 1", "needs the fields"},
		{"id t1 from alice amount 1", "needs the fields"},
		{"id t1 to bob amount 1", "needs the fields"},
		{"from alice to bob amount 1 id " + long, "needs the fields"},
		{"id t1 to bob amount 1 from " + long, "needs the fields"},
		{"id t1 from alice amount 1 to " + long, "needs the fields"},
	} {
		t.Run(c.message, func(t *testing.T) {
			inBank(t, func(t *testing.T, w *testenv.World, b bank) {
				var out output
				out.captureLog(t)
				var remedied atomic.Bool
				b.set("text", "many")
				b.set("full", fmt.Sprint(int64(math.MaxInt64-1)))
				w.Mini.HSet(balanceKey("hash"), "field", "1")
				start(t, w.Client, func(_ context.Context, _ string, t transfer) (bool, error) {
					return t.amount != 13 || remedied.Load(), nil
				})
				b.send(c.message)
				b.awaitIdle()
				b.requireBalances("100", "0")
				require.False(t, w.Mini.Exists(balanceKey("carol")))

				remedied.Store(true)
				others := []string{"carol", "text", "hash", "full"}
				for _, account := range append(others, "alice") {
					b.set(account, "1000")
				}
				b.send(c.message)
				b.awaitIdle()
				b.requireBalances("1000", "0")
				reports := out.reports()
				require.Len(t, reports, 2)
				for _, r := range reports {
					require.Regexp(t, "^refused: .*"+c.report, r.outcome)
				}
			})
		})
	}
}

func TestServiceIsCalledUnderLockAndBeforeWatch(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		var keys []string
		stop := start(t, w.Client, func(_ context.Context, key string, _ transfer) (bool, error) {
			assert.True(t, w.Mini.Exists("lock:account:alice") && w.Mini.Exists("lock:account:bob"))
			assert.Zero(t, w.Proxy.Count(redistest.Cmd("WATCH")))
			if keys = append(keys, key); len(keys) == 1 {
				return false, errors.New("the service is restarting")
			}
			return true, nil
		})
		b.send(thirty)
		b.awaitIdle()
		stop()
		require.Equal(t, []string{"t1", "t1"}, keys)
		b.requireBalances("70", "30")
	})
}

func TestMessageOfDeadWorkerIsTakenOver(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		b.send(thirty)
		require.NoError(t, b.rdb.XGroupCreate(t.Context(), stream, group, "0").Err())
		testenv.Must((&worker{rdb: b.rdb}).readNew(t.Context()))
		start(t, w.Client, approveAll)
		time.Sleep(takeoverAfter - pollInterval/2)
		b.requireBalances("100", "0")
		time.Sleep(2 * pollInterval)
		b.requireBalances("70", "30")
		require.True(t, b.idle())
	})
}

func TestMessagesThatKeepFailingDoNotHoldUpNewOnes(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		start(t, w.Client, func(ctx context.Context, _ string, t transfer) (bool, error) {
			if t.from == "carol" {
				<-ctx.Done()
			}
			return true, ctx.Err()
		})
		for i := range 3 {
			b.send("from carol to dave amount 1 id stuck" + strconv.Itoa(i))
		}
		time.Sleep(10 * timeLimit)
		b.send(thirty)
		synctest.Wait()
		b.requireBalances("70", "30")
	})
}

// The two transfers share no account, so neither a lock nor a balance keeps them apart.
func TestTwoTransfersWithOneIDAreAppliedOnce(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		b.set("carol", "100")
		b.set("dave", "0")
		write := w.Proxy.On(redistest.Cmd("MULTI"), redistest.HoldRequest()).Times(1)
		start(t, w.Client, approveAll)
		b.send(thirty)
		write.Wait(t, 1)
		start(t, w.Proxy.Client(t), approveAll)
		b.send("id t1 from carol to dave amount 30")
		synctest.Wait()
		write.Release()
		b.awaitIdle()
		b.requireBalances("100", "0")
		require.Equal(t, "30", b.get(balanceKey("dave")))
	})
}

func TestShutdownFinishesTransferAndTakesNoOther(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		b.send(thirty)
		b.send("id t2 from alice to bob amount 1")
		begun := make(chan struct{})
		stop := start(t, w.Client, func(ctx context.Context, _ string, _ transfer) (bool, error) {
			close(begun)
			time.Sleep(5 * time.Second)
			return true, ctx.Err()
		})
		<-begun
		stop()
		b.requireBalances("70", "30")
		require.Zero(t, testenv.Must(b.rdb.XPending(t.Context(), stream, group).Result()).Count)
		require.False(t, w.Mini.Exists("lock:account:alice"))
	})
}

func TestWorkerContinuesAfterOutageThatLosesData(t *testing.T) {
	inBank(t, func(t *testing.T, w *testenv.World, b bank) {
		start(t, w.Client, approveAll)
		synctest.Wait()
		w.Proxy.RefuseAll()
		w.Mini.FlushAll()
		time.Sleep(time.Minute)
		w.Proxy.Heal()
		newBank(t, b.rdb).send(thirty)
		b.awaitIdle()
		b.requireBalances("70", "30")
	})
}
