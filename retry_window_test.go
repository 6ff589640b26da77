package lock_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// internal/routetest crosses the retry window with every store and option, and
// integration/jobs checks that each tick of a job runs once.

const retryWindow = 20 * time.Second

var loadingReply = redistest.ReplyError("LOADING Redis is loading the dataset in memory")

func TestRetryWindowAddsNoCommandToRefusal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "job"))
		commands := func(l *lock.Locker) int {
			before := w.Commands()
			_, err := l.TryAcquire(t.Context(), "job")
			require.ErrorIs(t, err, lock.ErrHeld)
			return w.Commands() - before
		}
		for _, l := range []*lock.Locker{w.Locker(t), w.Locker(t, lock.WithOwner("me"))} {
			commands(l) // loads the script
			require.Equal(t, commands(l), commands(l.With(lock.WithRetryWindow(retryWindow))))
		}
		require.Zero(t, w.Elapsed())
	})
}

func TestRetryWindowDoesNotRetryLookupOfHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "job"))
		w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), loadingReply)
		_, err := w.Locker(t, lock.WithOwner("me"), lock.WithRetryWindow(retryWindow)).TryAcquire(t.Context(), "job")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Less(t, w.Elapsed(), time.Second)
	})
}

func TestRetryWindowEndsEarly(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithRetryWindow(retryWindow))
		ticket := testenv.Must(testenv.Acquire(t, l, "job").Handover(t.Context()))

		denial := w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"),
			redistest.ReplyError("NOPERM this user has no permissions to access one of the keys used as arguments"))
		_, err := l.TryAcquire(t.Context(), "free")
		require.ErrorContains(t, err, "NOPERM")
		_, err = l.TryClaim(t.Context(), "free", "token", time.Minute)
		require.ErrorContains(t, err, "NOPERM")
		require.Zero(t, w.Elapsed(), "a permanent failure")
		denial.Off()

		w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), loadingReply)
		_, err = l.Resume(t.Context(), ticket)
		require.ErrorContains(t, err, "LOADING")
		require.Less(t, w.Elapsed(), time.Second, "Resume is not a Try call")

		for _, token := range []string{"", "token"} {
			began := time.Now()
			_, err = l.TryClaim(testenv.CancelAfter(t, 3*time.Second, nil), "free", token, time.Minute)
			require.ErrorIs(t, err, context.Canceled)
			require.ErrorContains(t, err, "LOADING")
			require.Equal(t, 3*time.Second, time.Since(began))
		}
	})
}

func TestRetryWindowEndsOnSilentServer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "job"))
		w.Proxy.Silence()
		defer w.Proxy.Heal()
		for window := 5 * time.Second; window < 20*time.Second; window += 700 * time.Millisecond {
			began := time.Now()
			_, err := l.With(lock.WithRetryWindow(window)).TryAcquire(t.Context(), "job")
			require.Error(t, err)
			require.NotErrorIs(t, err, context.DeadlineExceeded, "the caller has no deadline")
			require.WithinRange(t, time.Now(), began.Add(window), began.Add(window+sched.Timeout))
		}
	})
}

func TestRetryWindowRecognizesOwnKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithRetryWindow(retryWindow))
		testenv.Release(t, testenv.Acquire(t, l, "job"))
		w.Proxy.Silence() // the first attempt arrives afterwards
		time.AfterFunc(5*time.Second, w.Proxy.Heal)
		lk, err := l.TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		testenv.Release(t, lk)
	})
}

func TestRetryWindowCountsTowardsMinHold(t *testing.T) {
	for outage, end := range map[time.Duration]time.Duration{9: 20, 11: 21} { // in seconds
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithMinHold(20*time.Second), lock.WithRetryWindow(outage*time.Second))
			time.AfterFunc(outage*time.Second-1, w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), loadingReply).Off)
			require.NoError(t, l.TryDo(t.Context(), "job", func(context.Context) error { return nil }))
			require.InDelta(t, end*time.Second, w.Elapsed()+w.Mini.TTL("lock:job"), float64(time.Millisecond))
		})
	}
}

// For lack of replicas, the first attempt gives up its token. The delete fails too.
func TestRetryWindowOutlastsOwnAbandonedKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		replication := w.Replicate(t)
		l := w.Locker(t, lock.WithReplicas(1), lock.WithRetryWindow(retryWindow))
		testenv.Release(t, testenv.Acquire(t, l, "job"))
		replication.Replicas.Store(0)
		time.AfterFunc(time.Millisecond, func() { replication.Replicas.Store(1) })
		deletes := w.Proxy.On(testenv.Runs("pass"), loadingReply)
		time.AfterFunc(2*time.Second, deletes.Off)
		lk, err := l.TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		require.GreaterOrEqual(t, w.Elapsed(), 2*time.Second)
		testenv.Release(t, lk)
	})
}

// The delete succeeds, but a replica that has missed it becomes the primary.
func TestRetryWindowDeletesOwnKeyAfterFailover(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		replication := w.Replicate(t)
		replication.Replicas.Store(0)
		l := w.Locker(t, lock.WithReplicas(1), lock.WithTTL(time.Hour), lock.WithRetryWindow(retryWindow))
		time.AfterFunc(time.Second, func() {
			commands := w.Proxy.Commands()
			first := commands[slices.IndexFunc(commands, func(c redistest.Command) bool { return c.Args[0] == "set" })]
			assert.NoError(t, w.Mini.Set("lock:job", first.Args[2]))
			replication.Replicas.Store(1)
		})
		lk, err := l.TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		require.Less(t, w.Elapsed(), 2*time.Second)
		testenv.Release(t, lk)
	})
}

// A long claim on Redlock takes two steps.
func TestRetryWindowRetriesExtensionOfClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes []redis.UniversalClient
		for i := range 3 {
			w := testenv.NewWorld(t, true)
			nodes = append(nodes, w.Proxy.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("node:", i) }))
			w.Proxy.On(testenv.Runs("pass"), redistest.DelayRequest(500*time.Millisecond))
			time.AfterFunc(3*time.Second, w.Proxy.On(testenv.Renewals, loadingReply).Off)
		}
		l := redlock.New(nodes, lock.WithRetryWindow(retryWindow))
		defer testenv.Settle(t, l)
		claim, err := l.TryClaim(t.Context(), "job", "", time.Hour)
		require.NoError(t, err)
		require.Greater(t, time.Until(claim.Deadline), 59*time.Minute)
	})
}

// Without the window, a Try call gives up on a dial that takes over a second.
func TestRetryWindowOutlastsSlowNameServer(t *testing.T) {
	for _, delay := range []time.Duration{1100 * time.Millisecond, 3500 * time.Millisecond} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			rdb := w.Proxy.Client(t, func(o *redis.Options) {
				o.ContextTimeoutEnabled = w.Inline
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					sched.Sleep(t.Context(), delay)
					return w.Proxy.Dial(ctx, network, addr)
				}
			})
			l := lock.New(rdb, lock.WithRetryWindow(retryWindow))
			defer testenv.Settle(t, l)
			require.NoError(t, l.TryDo(t.Context(), "job", func(context.Context) error { return nil }))
			require.Less(t, w.Elapsed(), delay+2*time.Second)
		})
	}
}
