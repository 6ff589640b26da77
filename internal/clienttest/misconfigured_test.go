package clienttest_test

// This file checks that only a primary's reply to a command can say that a lock is
// held, done or lost.

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const someToken = "0b6c1f0e-6c0f-4a3e-9a55-1c1b0e8f2d77"

func errorOf[T any](_ T, err error) error { return err }

// everyCall returns each kind of call that sends a command. Each has a new Locker.
func everyCall(rdb redis.UniversalClient) map[string]func(context.Context) error {
	type ctx = context.Context
	l := func(opts ...lock.Option) *lock.Locker { return lock.New(rdb, opts...) }
	read, write := rwlock.New(rdb)
	return map[string]func(ctx) error{
		"Do":            func(c ctx) error { return l().Do(c, "n", noWork) },
		"TryDo":         func(c ctx) error { return l().TryDo(c, "n", noWork) },
		"fenced TryDo":  func(c ctx) error { return l(lock.WithFencing()).TryDo(c, "n", noWork) },
		"DoAll":         func(c ctx) error { return l().DoAll(c, []string{"{n}1", "{n}2"}, noWork) },
		"TryOnce":       func(c ctx) error { return l().TryOnce(c, "n", time.Hour, noWork) },
		"TryClaim":      func(c ctx) error { return errorOf(l().TryClaim(c, "n", "", time.Minute)) },
		"own TryClaim":  func(c ctx) error { return errorOf(l().TryClaim(c, "n", someToken, time.Minute)) },
		"ExtendClaim":   func(c ctx) error { return errorOf(l().ExtendClaim(c, "n", someToken, time.Minute)) },
		"ReleaseClaim":  func(c ctx) error { return l().ReleaseClaim(c, "n", someToken) },
		"Resume":        func(c ctx) error { return errorOf(l().Resume(c, someToken+":n")) },
		"ReleaseTicket": func(c ctx) error { return l().ReleaseTicket(c, someToken+":n") },
		"Inspect":       func(c ctx) error { return errorOf(l().Inspect(c, "n")) },
		"Break":         func(c ctx) error { return l().Break(c, "n", "") },
		"RaiseFence":    func(c ctx) error { return l().RaiseFence(c, "n", 1) },
		"Fence.Set":     func(c ctx) error { return lock.Fence(1).Set(c, rdb, "{lock:n}", "v") },
		"semaphore":     func(c ctx) error { return semaphore.New(rdb, 2).TryDo(c, "n", noWork) },
		"reader":        func(c ctx) error { return read.TryDo(c, "n", noWork) },
		"writer":        func(c ctx) error { return write.TryDo(c, "n", noWork) },
	}
}

func requireNoVerdict(t *testing.T, err error, call string) {
	t.Helper()
	for _, verdict := range []error{lock.ErrHeld, lock.ErrDone, lock.ErrLost, lock.ErrStale} {
		assert.NotErrorIs(t, err, verdict, call)
	}
}

// A mistake is a client that cannot reach a primary, and a part of the error that
// names the cause.
type mistake struct {
	name   string
	client redis.UniversalClient
	cause  string
}

func mistakes(t *testing.T) []mistake {
	sentinel, cluster := redistest.StartSentinel(t), redistest.SharedCluster(t)
	primary, sentinelAddrs := sentinel.Primary(t).Addr(), sentinel.Addrs()
	guarded := redistest.Start(t, redistest.Redis7)
	require.NoError(t, guarded.Client(t).ConfigSet(t.Context(), "requirepass", "secret").Err())
	gone := redistest.Start(t, redistest.Redis7)
	gone.Kill()
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	t.Cleanup(secure.Close)

	single := func(o redis.Options) redis.UniversalClient {
		o.DialerRetries, o.DialTimeout = 1, time.Second/2
		return redis.NewClient(&o)
	}
	failover := func(name string, addrs ...string) *redis.FailoverOptions {
		return &redis.FailoverOptions{MasterName: name, SentinelAddrs: addrs, DialerRetries: 1}
	}
	onConnect := func(err error) redis.UniversalClient {
		return single(redis.Options{Addr: primary, OnConnect: func(context.Context, *redis.Conn) error { return err }})
	}
	const wrongType = "WRONGTYPE Operation against a key holding the wrong kind of value"
	return []mistake{
		{"address", single(redis.Options{Addr: gone.Addr()}), "connection refused"},
		{"address without a port", single(redis.Options{Addr: "127.0.0.1"}), "missing port"},
		{"master name", redis.NewFailoverClient(failover("typo", sentinelAddrs...)), "MasterName"},
		{"master name, cluster client", redis.NewFailoverClusterClient(failover("typo", sentinelAddrs...)), "MasterName"},
		{"database", single(redis.Options{Addr: primary, DB: 99}), "DB index is out of range"},
		{"database on a cluster", single(redis.Options{Addr: cluster.Addrs()[0], DB: 1}), "not allowed in cluster"},
		{"no password", single(redis.Options{Addr: guarded.Addr()}), "NOAUTH|unauthenticated"},
		{"password", single(redis.Options{Addr: guarded.Addr(), Password: "typo"}), "WRONGPASS"},
		{"user", single(redis.Options{Addr: guarded.Addr(), Username: "typo", Password: "secret"}), "WRONGPASS"},
		{"certificate", single(redis.Options{Addr: secure.Listener.Addr().String(), TLSConfig: new(tls.Config)}), "tls:"},
		{"no TLS", single(redis.Options{Addr: secure.Listener.Addr().String()}), "TLS"},
		{"needless TLS", single(redis.Options{Addr: primary, TLSConfig: new(tls.Config)}), "uses TLS"},
		{"plain client on a Sentinel", single(redis.Options{Addr: sentinelAddrs[0]}), "unknown command"},
		{"Sentinel client on a server", redis.NewFailoverClient(failover("main", primary)), "unknown command 'sentinel'"},
		{"cluster client on a server", redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{primary}}), "cluster"},
		{"OnConnect reads a missing key", onConnect(redis.Nil), "nil"},
		{"OnConnect reads a key of another type", onConnect(testenv.Reply(wrongType)), "WRONGTYPE"},
		{"credentials from a missing key", single(redis.Options{
			Addr: primary,
			CredentialsProviderContext: func(context.Context) (string, string, error) {
				return "", "", fmt.Errorf("reading the password: %w", redis.Nil)
			},
		}), "reading the password"},
	}
}

// timedOut matches the error of a call that timed out before it met a mistake, as it
// may on a busy machine.
const timedOut = "not sent|nothing was sent|deadline exceeded|no reply within|i/o timeout"

func TestMistakeInClientOptionsGivesNoVerdict(t *testing.T) {
	t.Parallel()
	for _, m := range mistakes(t) {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			defer m.client.Close()
			var all sync.WaitGroup
			for name, call := range everyCall(m.client) {
				all.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					defer cancel()
					err := call(ctx)
					requireNoVerdict(t, err, name)
					assert.Regexp(t, m.cause+"|"+timedOut, fmt.Sprint(err), name)
				})
			}
			all.Wait()
			assert.EventuallyWithT(t, func(c *assert.CollectT) {
				assert.Regexp(c, m.cause, lock.New(m.client).TryDo(t.Context(), "n", noWork))
			}, time.Minute, time.Millisecond)
		})
	}
}

func TestMistakeOnMostRedlockNodesGivesNoVerdict(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t)
	nodes := []redis.UniversalClient{redistest.Start(t, redistest.Redis7).Client(t)}
	for _, name := range []string{"typo", "another typo"} {
		nodes = append(nodes, sentinel.Client(t, func(o *redis.FailoverOptions) { o.MasterName = name }))
	}
	l := redlock.New(nodes, lock.WithTTL(20*time.Second))
	for call, err := range map[string]error{
		"TryDo":        l.TryDo(t.Context(), "a", noWork),
		"TryOnce":      l.TryOnce(t.Context(), "b", time.Hour, noWork),
		"ExtendClaim":  errorOf(l.ExtendClaim(t.Context(), "c", someToken, 20*time.Second)),
		"ReleaseClaim": l.ReleaseClaim(t.Context(), "c", someToken),
	} {
		requireNoVerdict(t, err, call)
		assert.Regexp(t, "no quorum|"+timedOut, fmt.Sprint(err), call)
	}
}

// A replica may lag, and another node of a cluster knows nothing of the key.
func TestServerThatIsNotThePrimaryGivesNoVerdict(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Redis7)
	replica := primary.StartReplica(t).Client(t)
	cluster := redistest.SharedCluster(t)
	for _, held := range []bool{false, true} {
		if held {
			for _, call := range everyCall(primary.Client(t)) {
				_ = call(testenv.CancelAfter(t, time.Second/2, nil)) // leaves claims and done marks
			}
			primary.AwaitReplica(t)
		}
		var all sync.WaitGroup
		for name, call := range everyCall(replica) {
			all.Go(func() { requireNoVerdict(t, call(testenv.CancelAfter(t, time.Second, nil)), name) })
		}
		all.Wait()
	}
	owner := testenv.Must(cluster.Client(t).MasterForKey(t.Context(), "lock:n")).Options().Addr
	for _, s := range cluster.Servers {
		if s.Addr() != owner {
			err := lock.New(s.Client(t)).TryDo(t.Context(), "n", noWork)
			requireNoVerdict(t, err, "TryDo")
			require.ErrorContains(t, err, "use a redis.ClusterClient")
		}
	}
}

// The nil reply to a SET cannot be told from a wrapped redis.Nil of another origin.
func TestHookThatWrapsErrorsCostsOneRetry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "another"))
		l := w.Hooked(t, testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
			if err := send(); err != nil {
				return fmt.Errorf("redis call: %w", err)
			}
			return nil
		}))
		require.ErrorIs(t, l.TryDo(t.Context(), "n", noWork), lock.ErrHeld)
		testenv.Settle(t, l)
		before := w.Commands()
		require.ErrorIs(t, l.TryDo(t.Context(), "n", noWork), lock.ErrHeld)
		testenv.Settle(t, l)
		require.Equal(t, 1, w.Commands()-before)
	})
}

func TestHookThatReturnsNilWithoutSendingGivesNoVerdict(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Hooked(t, testenv.Hook(func(context.Context, redis.Cmder, func() error) error { return redis.Nil }))
		err := l.TryDo(t.Context(), "n", noWork)
		require.ErrorIs(t, err, redis.Nil)
		requireNoVerdict(t, err, "TryDo")
	})
}
