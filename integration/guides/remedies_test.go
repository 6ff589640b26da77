package guides

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// These tests follow the advice in docs/usage.md, docs/kinds.md, docs/guarantees.md and
// the package comment of locktest.

func succeed(context.Context) error { return nil }

// startMiniredis starts a server as an application's test would.
func startMiniredis(t *testing.T) (*miniredis.Miniredis, *redis.Client) {
	t.Helper()
	server := miniredis.RunT(t)
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	return server, rdb
}

func TestProductionOptionsInTests(t *testing.T) {
	_, rdb := startMiniredis(t)
	ctx, grace, replicas := t.Context(), lock.WithGracePeriod(10*time.Second), lock.WithReplicas(1)
	err := lock.New(rdb, grace).TryDo(ctx, "a", succeed)
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.ErrorContains(t, err, "on miniredis, add WithGracePeriod(0)")
	require.ErrorIs(t, lock.New(rdb, replicas).TryDo(ctx, "b", succeed), lock.ErrNotReplicated)

	off := lock.New(rdb, grace, replicas, lock.WithMajority(3)).
		With(lock.WithGracePeriod(0), lock.WithMajority(0), lock.WithReplicas(0))
	require.NoError(t, off.TryDo(ctx, "c", succeed))
	require.NoError(t, lock.NewWithStore(locktest.New(t), grace, replicas).TryDo(ctx, "d", succeed))
}

func TestPermitExpiresOnMiniredisWithSetTime(t *testing.T) {
	server, rdb := startMiniredis(t)
	ctx, two := t.Context(), semaphore.New(rdb, 2)
	testenv.Must(two.TryClaim(ctx, "n", "", time.Minute))
	testenv.Must(two.TryClaim(ctx, "n", "", time.Hour))
	server.FastForward(2 * time.Minute)
	require.ErrorIs(t, two.TryDo(ctx, "n", succeed), lock.ErrHeld)
	server.SetTime(time.Now().Add(2 * time.Minute))
	require.NoError(t, two.TryDo(ctx, "n", succeed))
}

func TestClaimCallsCanBeRepeatedAfterUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		testenv.Must(l.TryClaim(ctx, "warm", "w", time.Second)) // loads the scripts
		require.NoError(t, l.ReleaseClaim(ctx, "warm", "w"))
		repeat := func(call func() error) error {
			fault := w.Proxy.On(redistest.Arg("mine"), redistest.DropReply())
			require.ErrorIs(t, call(), lock.ErrUnknown)
			fault.Off()
			return call()
		}
		require.NoError(t, repeat(func() error {
			_, err := l.TryClaim(ctx, "n", "mine", time.Minute)
			return err
		}))
		require.NoError(t, repeat(func() error {
			_, err := l.ExtendClaim(ctx, "n", "mine", time.Hour)
			return err
		}))
		require.ErrorIs(t, repeat(func() error { return l.ReleaseClaim(ctx, "n", "mine") }), lock.ErrLost)
		require.NoError(t, l.TryDo(ctx, "n", succeed))
	})
}

func TestExtendGivesTicketMoreTime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		held := testenv.Acquire(t, l, "n")
		require.NoError(t, held.Extend(ctx, time.Hour))
		ticket := testenv.Must(held.Handover(ctx))
		time.Sleep(59 * time.Minute)
		require.NoError(t, testenv.Must(w.Direct(t).Resume(ctx, ticket)).Do(succeed))
	})
}

func TestClaimSimulatesCrashedReaderOnMiniredis(t *testing.T) {
	server, rdb := startMiniredis(t)
	ctx := t.Context()
	read, write := rwlock.New(rdb)
	testenv.Must(read.TryClaim(ctx, "n", "", time.Minute))
	require.ErrorIs(t, write.TryDo(ctx, "n", succeed), lock.ErrHeld)
	server.FastForward(2 * time.Minute)
	server.SetTime(time.Now().Add(2 * time.Minute))
	require.NoError(t, write.TryDo(ctx, "n", succeed))
}

func TestVariantWithoutGracePeriodAllowsLongClaim(t *testing.T) {
	ctx := t.Context()
	l := lock.New(redistest.Start(t, redistest.Redis7).Client(t), lock.WithGracePeriod(10*time.Second))
	_, err := l.TryClaim(ctx, "n", "", time.Hour)
	require.ErrorContains(t, err, "longer than the grace period")

	long := l.With(lock.WithGracePeriod(0))
	claim := testenv.Must(long.TryClaim(ctx, "n", "", time.Hour))
	require.NoError(t, long.ReleaseClaim(ctx, claim.Name, claim.Token))
}

func TestOnlyCallerWithoutMaxWaitTakesOverFailedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, store := t.Context(), locktest.New(t)
		first := make(chan error, 1)
		go func() {
			first <- lock.NewWithStore(store).Once(ctx, "n", time.Hour, func(context.Context) error {
				time.Sleep(time.Minute)
				return io.EOF
			})
		}()
		synctest.Wait()
		standby := lock.NewWithStore(store, lock.WithMaxWait(5*time.Second))
		err := standby.Once(ctx, "n", time.Hour, succeed)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, lock.ErrDone)
		require.NoError(t, standby.With(lock.WithMaxWait(0)).Once(ctx, "n", time.Hour, succeed))
		require.ErrorIs(t, <-first, io.EOF)
	})
}

func TestLostLockIsReportedAfterSuccessAndCanBeRetried(t *testing.T) {
	store := locktest.New(t)
	ctx, l := t.Context(), lock.NewWithStore(store)
	require.ErrorIs(t, l.Do(ctx, "n", func(context.Context) error {
		store.Lose("n")
		return nil
	}), lock.ErrLost)
	require.NoError(t, l.Do(ctx, "n", succeed))
}

// admitted returns how many callers the semaphore admits at once.
func admitted(t *testing.T, permits *lock.Locker, name string) (n int) {
	t.Helper()
	for ; ; n++ {
		held, err := permits.TryAcquire(t.Context(), name)
		if err != nil {
			require.ErrorIs(t, err, lock.ErrHeld)
			return n
		}
		defer testenv.Release(t, held)
	}
}

func TestStoredLimitLastsOnlyIfItIsPassedToNew(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		before, after := semaphore.New(w.Client, 10), semaphore.New(w.Client, 3)
		defer testenv.Settle(t, before)
		defer testenv.Settle(t, after)
		running := testenv.Acquire(t, before, "tenant:7")
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, before.Key("tenant:7"), 3))
		require.Equal(t, 2, admitted(t, after, "tenant:7"))
		testenv.Release(t, running)

		time.Sleep(24*time.Hour - time.Minute)
		require.Equal(t, 3, admitted(t, before, "tenant:7"))
		time.Sleep(2 * time.Minute)
		require.Equal(t, 3, admitted(t, after, "tenant:7"))
		require.Equal(t, 10, admitted(t, before, "tenant:7"), "Resize alone lasts for a day")
	})
}

func TestOperatorEndsSomebodyElsesClaim(t *testing.T) {
	const device, ttl = "device:7", 30 * time.Minute
	for name, end := range map[string]func(context.Context, *lock.Locker, lock.Claim) error{
		"ReleaseClaim": func(ctx context.Context, l *lock.Locker, c lock.Claim) error {
			return l.ReleaseClaim(ctx, device, c.Token)
		},
		"BreakNow": func(ctx context.Context, l *lock.Locker, _ lock.Claim) error { return l.BreakNow(ctx, device) },
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				ctx, holder, operator := t.Context(), w.Locker(t), w.Direct(t)
				for _, token := range []string{"", "session-1"} {
					claim := testenv.Must(holder.TryClaim(ctx, device, token, ttl))
					require.NoError(t, end(ctx, operator, claim))
					next := testenv.Must(operator.TryClaim(ctx, device, "", ttl))
					_, err := holder.ExtendClaim(ctx, device, claim.Token, ttl)
					require.ErrorIs(t, err, lock.ErrLost)
					require.ErrorIs(t, holder.ReleaseClaim(ctx, device, claim.Token), lock.ErrLost)
					require.NoError(t, operator.ReleaseClaim(ctx, device, next.Token))
				}
			})
		})
	}
}

func TestBreakLeavesClaimInPlace(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		claim := testenv.Must(l.TryClaim(ctx, "n", "", 30*time.Minute))
		require.NoError(t, w.Direct(t).Break(ctx, "n", "taken back"))
		time.Sleep(29 * time.Minute)
		require.ErrorIs(t, l.TryDo(ctx, "n", succeed), lock.ErrHeld)
		_, err := l.ExtendClaim(ctx, "n", claim.Token, time.Hour)
		require.ErrorIs(t, err, lock.ErrBroken)
	})
}
