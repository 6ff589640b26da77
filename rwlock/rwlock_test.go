package rwlock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// process is both sides of a read-write lock in one process.
type process struct{ read, write *lock.Locker }

// newProcess returns a process whose background work the test waits for.
func newProcess(t *testing.T, rdb redis.UniversalClient, opts ...lock.Option) (p process) {
	t.Helper()
	p.read, p.write = rwlock.New(rdb, opts...)
	t.Cleanup(func() {
		testenv.Settle(t, p.read)
		testenv.Settle(t, p.write)
	})
	return p
}

// direct returns a process that bypasses the proxy of w.
func direct(t *testing.T, w *testenv.World, opts ...lock.Option) process {
	t.Helper()
	return newProcess(t, redistest.MiniClient(t, w.Mini), opts...)
}

func succeed(context.Context) error { return nil }

func requireHeld(t *testing.T, l *lock.Locker) {
	t.Helper()
	require.ErrorIs(t, l.TryDo(t.Context(), "n", succeed), lock.ErrHeld)
}

func requireFree(t *testing.T, l *lock.Locker) {
	t.Helper()
	require.NoError(t, l.TryDo(t.Context(), "n", succeed))
}

// advance moves virtual time forward, and lets all work that is due finish.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestReadersShareAndWriterExcludes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a, b := direct(t, w), direct(t, w)
		readers := lock.Locks{
			testenv.Acquire(t, a.read, "n"), testenv.Acquire(t, a.read, "n"), testenv.Acquire(t, b.read, "n"),
		}
		for _, reader := range readers {
			requireHeld(t, a.write)
			requireHeld(t, b.write)
			testenv.Release(t, reader)
		}
		writer := testenv.Acquire(t, a.write, "n")
		for _, l := range []*lock.Locker{a.read, a.write, b.read, b.write} {
			requireHeld(t, l)
		}
		testenv.Release(t, writer)
		require.Empty(t, w.Mini.Keys())
	})
}

func TestFreeCycleTakesTwoCommands(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := newProcess(t, w.Client, lock.WithFencing(), lock.WithOwner("me"))
		requireFree(t, p.read) // loads the scripts
		for _, l := range []*lock.Locker{p.read, p.write} {
			before := len(w.Proxy.Commands())
			require.NoError(t, l.Do(t.Context(), "n", succeed))
			require.Len(t, w.Proxy.Commands(), before+2)
		}
	})
}

func TestReadersAreRenewed(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w, lock.WithTTL(time.Second))
		first, second := testenv.Acquire(t, p.read, "n"), testenv.Acquire(t, p.read, "n")
		advance(5 * time.Second)
		testenv.Release(t, first)
		advance(5 * time.Second)
		require.NoError(t, second.Context().Err())
		requireHeld(t, p.write)
		testenv.Release(t, second)
	})
}

func TestDeadReaderExpiresBesideLiveOne(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		dead := testenv.Acquire(t, newProcess(t, w.Client, lock.WithTTL(2*time.Second)).read, "n")
		w.Proxy.Silence()
		p := direct(t, w, lock.WithTTL(5*time.Second))
		live := testenv.Acquire(t, p.read, "n")
		writer := testenv.Wait(t, p.write, "n")
		advance(2 * time.Second)
		require.ErrorIs(t, context.Cause(dead.Context()), lock.ErrLost)
		require.False(t, writer.Served())
		testenv.Release(t, live)
		requireAllRun(t, writer)
	})
}

func TestWriterWaitsForLiveReaderAmongExpiredOnes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		live := testenv.Acquire(t, p.read, "n")
		for range 50 {
			testenv.Must(p.read.Claim(t.Context(), "n", "", time.Second))
		}
		advance(time.Second)
		requireHeld(t, p.write)
		testenv.Release(t, live)
		requireFree(t, p.write)
		require.Empty(t, w.Mini.Keys())
	})
}

func TestShortLeaseDoesNotShortenAnother(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		long := testenv.Acquire(t, newProcess(t, w.Client, lock.WithTTL(time.Minute)).read, "n")
		w.Proxy.Silence()
		p := direct(t, w, lock.WithTTL(100*time.Millisecond))
		short := testenv.Acquire(t, p.read, "n")
		advance(time.Second) // with renewals
		testenv.Release(t, short)

		writer := testenv.Wait(t, p.write, "n").Lock(t)
		require.ErrorIs(t, context.Cause(long.Context()), lock.ErrLost, "the reader stopped first")
		require.InDelta(t, time.Minute, w.Elapsed(), float64(5*time.Millisecond))
		testenv.Release(t, writer)
	})
}

func TestOnlyWritersGetFences(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		fenced, unfenced := direct(t, w, lock.WithFencing()), direct(t, w)
		for i, p := range []process{fenced, unfenced, fenced} {
			reader := testenv.Acquire(t, p.read, "n")
			require.Zero(t, reader.Fence())
			waiter := testenv.Wait(t, fenced.write, "n")
			testenv.Release(t, reader)
			require.EqualValues(t, i+1, requireAllRun(t, waiter)[0].Fence())
		}
	})
}

func TestEitherSideInsideHoldIsReentrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p, again := newProcess(t, w.Client), newProcess(t, w.Client)
		for _, outer := range []*lock.Locker{p.read, p.write} {
			require.NoError(t, outer.Do(t.Context(), "n", func(ctx context.Context) error {
				for _, inner := range []*lock.Locker{p.read, p.write, again.read, again.write} {
					require.ErrorIs(t, inner.Do(ctx, "n", succeed), lock.ErrReentrant)
					require.NoError(t, inner.Do(ctx, "other", succeed))
				}
				return nil
			}))
		}
		require.Zero(t, w.Elapsed())
	})
}

func TestLockAndSemaphoreOfSameNameAreSeparate(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w, lock.WithPrefix("app:"), lock.WithFencing())
		require.NoError(t, p.write.Do(t.Context(), "n", func(ctx context.Context) error {
			require.Equal(t,
				[]string{"app:readwrite:fence:{app:readwrite:lock:n}:n", "app:readwrite:lock:n"}, w.Mini.Keys())
			return errors.Join(
				w.Locker(t, lock.WithPrefix("app:")).TryDo(ctx, "n", succeed),
				semaphore.New(w.Client, 1, lock.WithPrefix("app:")).TryDo(ctx, "n", succeed))
		}))
	})
}

func TestTokenCannotChangeSide(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p, ctx := direct(t, w), t.Context()
		for own, other := range map[*lock.Locker]*lock.Locker{p.read: p.write, p.write: p.read} {
			ticket := testenv.Must(testenv.Acquire(t, own, "n").Handover(ctx))
			_, err := other.Resume(ctx, ticket)
			require.ErrorContains(t, err, "use that Locker")
			require.NotErrorIs(t, err, lock.ErrUnknown)
			require.NoError(t, own.ReleaseTicket(ctx, ticket), "the ticket is unused")

			testenv.Must(own.Claim(ctx, "n", "job:1", time.Minute))
			_, err = other.Claim(ctx, "n", "job:1", time.Minute)
			require.ErrorContains(t, err, "use that Locker")
			_, err = other.ExtendClaim(ctx, "n", "job:1", time.Hour)
			require.ErrorContains(t, err, "use that Locker")
			require.Equal(t, time.Minute, testenv.Must(own.Inspect(ctx, "n")).Remaining)
			require.NoError(t, own.ReleaseClaim(ctx, "n", "job:1"))
		}
		require.Empty(t, w.Mini.Keys())
	})
}

func TestReadSideRefusesExclusiveUses(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		read, ctx := newProcess(t, w.Client).read, t.Context()
		for _, err := range []error{
			read.Once(ctx, "n", time.Hour, succeed),
			read.With(lock.WithExclusive()).Do(ctx, "n", succeed),
			leader.Run(ctx, read, "n", succeed),
		} {
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "a read lock is not exclusive")
		}
		require.Zero(t, w.Commands())
	})
}

func TestInspectListsReadersAndWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		long := direct(t, w, lock.WithOwner("long"), lock.WithTTL(time.Minute))
		short := direct(t, w, lock.WithOwner("short"))
		readers := lock.Locks{testenv.Acquire(t, long.read, "n"), testenv.Acquire(t, short.read, "n")}
		writer, reader := testenv.Wait(t, long.write, "n"), testenv.Wait(t, short.read, "n")
		for _, l := range []*lock.Locker{short.read, short.write} {
			info := testenv.Must(l.Inspect(t.Context(), "n"))
			require.Equal(t, "long", info.Owner)
			require.Len(t, info.Readers, 2)
			require.Equal(t, []string{"short", "long"}, []string{info.Readers[0].Owner, info.Readers[1].Owner})
			require.Equal(t, testenv.TTL, info.Readers[0].Remaining)
			require.Equal(t, []bool{false, true}, []bool{info.Waiters[0].Reads, info.Waiters[1].Reads})
		}
		require.NoError(t, readers.Release(t.Context()))
		lk := writer.Lock(t)
		info := testenv.Must(short.read.Inspect(t.Context(), "n"))
		require.True(t, info.Held)
		require.Empty(t, info.Readers)
		testenv.Release(t, lk)
		requireAllRun(t, reader)
	})
}

func TestBreakRevokesAllReaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		readers := lock.Locks{testenv.Acquire(t, p.read, "n"), testenv.Acquire(t, p.read, "n")}
		writer := testenv.Wait(t, p.write, "n")
		require.NoError(t, p.write.Break(t.Context(), "n", "stuck"))
		advance(testenv.TTL / 2)
		for _, reader := range readers {
			require.False(t, writer.Served())
			require.ErrorIs(t, context.Cause(reader.Context()), lock.ErrBroken)
			require.ErrorIs(t, reader.Release(t.Context()), lock.ErrBroken)
			synctest.Wait()
		}
		requireAllRun(t, writer)
	})
}

func TestBreakNowFreesReadersOfEveryStatus(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p, ctx := direct(t, w), t.Context()
		testenv.Must(p.read.Claim(ctx, "n", "broken", time.Hour))
		require.NoError(t, p.read.Break(ctx, "n", "stuck"))
		requireFree(t, p.read.With(lock.WithMinHold(2*time.Hour)))
		testenv.Must(p.read.Claim(ctx, "n", strings.Repeat("long:", 20), time.Minute))
		info := testenv.Must(p.read.Inspect(ctx, "n"))
		require.Len(t, info.Readers, 3)
		require.True(t, info.Held && !info.Broken, "describes the reader that still runs")

		_, err := p.read.TryClaim(ctx, "n", "broken", time.Hour)
		require.ErrorIs(t, err, lock.ErrHeld, "a broken claim is not taken again")
		writer := testenv.Wait(t, p.write, "n")
		require.NoError(t, p.read.BreakNow(ctx, "n"))
		requireAllRun(t, writer)
	})
}

func TestBreakOfManyReadersTakesFewRoundTrips(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p, ctx := direct(t, w), t.Context()
		for range 100 {
			testenv.Must(p.read.Claim(ctx, "n", "", time.Hour))
		}
		w.Proxy.Latency(10 * time.Millisecond)
		require.NoError(t, newProcess(t, w.Client).read.BreakNow(ctx, "n"))
		require.Less(t, w.Elapsed(), 500*time.Millisecond)
		require.Empty(t, w.Mini.Keys())
	})
}
