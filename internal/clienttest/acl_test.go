package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// documentedACL returns the rules in the named rows of the permissions table in
// docs/clients.md, repeated for each of the prefixes and custom keys.
func documentedACL(t *testing.T, prefixes, keys []string, rows ...string) (rules []string) {
	t.Helper()
	page := string(testenv.Must(os.ReadFile("../../docs/clients.md")))
	for _, row := range rows {
		match := regexp.MustCompile(regexp.QuoteMeta("\n| "+row+" | ") + "`(.+)`").FindStringSubmatch(page)
		require.NotNil(t, match, "docs/clients.md has no row %q", row)
		for _, prefix := range prefixes {
			for _, key := range keys {
				expand := strings.NewReplacer(`\|`, "|", "PREFIX", prefix, "KEY", key)
				rules = append(rules, strings.Fields(expand.Replace(match[1]))...)
			}
		}
	}
	return rules
}

// conformanceACL is documentedACL for the features, prefixes and custom keys
// that the conformance suite uses. namespace follows each prefix.
func conformanceACL(t *testing.T, namespace string, rows ...string) []string {
	t.Helper()
	return documentedACL(t,
		[]string{namespace, "app1:" + namespace, "{app2}:" + namespace},
		[]string{"mutex/", "{tenant}", "*}odd{", "{}"},
		append(rows, "Locks", "Wait queue", "Fencing", "Inspection", "Custom keys", "Stray braces")...)
}

// restrictedUser creates a user with only the given rules. The test fails if
// the server denies it anything, because a fallback could hide a missing rule.
func restrictedUser(t *testing.T, server *redistest.Server, rules []string) (name, password string) {
	t.Helper()
	user := testenv.User(t, server, "app", append([]string{"resetchannels"}, rules...)...).Options()
	admin := server.Client(t)
	t.Cleanup(func() {
		denials, err := admin.ACLLog(context.Background(), 100).Result()
		require.NoError(t, err)
		for _, d := range denials {
			t.Errorf("the documented ACL lacks the %s %q", d.Reason, d.Object)
		}
	})
	return user.Username, user.Password
}

// restrictedServer starts a server, and returns an unrestricted client and a
// source of clients with only the given rules.
func restrictedServer(
	t *testing.T, kind redistest.Kind, rules []string,
) (admin *redis.Client, client func(*testing.T) redis.UniversalClient) {
	t.Helper()
	server := redistest.Start(t, kind)
	return server.Client(t), restrictedClients(t, server, rules)
}

// restrictedClients returns a source of clients with only the given rules.
func restrictedClients(
	t *testing.T, server *redistest.Server, rules []string,
) func(*testing.T) redis.UniversalClient {
	t.Helper()
	name, password := restrictedUser(t, server, rules)
	return func(t *testing.T) redis.UniversalClient {
		return server.Client(t, func(o *redis.Options) {
			o.Username, o.Password = name, password
			// Keep go-redis's optional CLIENT commands out of the ACL log.
			o.DisableIdentity = true
			o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
		})
	}
}

func TestDocumentedACLOnSingleServer(t *testing.T) {
	t.Parallel()
	admin, client := restrictedServer(t, redistest.Redis7, conformanceACL(t, "", "Notifications"))
	locktest.Run(t, func(*testing.T) locktest.Backend { return locktest.OnRedis(admin, client) })
}

func TestDocumentedACLOnRedis6(t *testing.T) {
	t.Parallel()
	rules := conformanceACL(t, "", notifications(redistest.Redis6))
	admin, client := restrictedServer(t, redistest.Redis6, rules)
	locktest.Run(t, func(*testing.T) locktest.Backend { return locktest.OnRedis(admin, client) })
}

func TestDocumentedACLOnCluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	var name, password string
	for _, server := range cluster.Servers {
		name, password = restrictedUser(t, server, conformanceACL(t, "", "Notifications", "Cluster"))
	}
	client := func(t *testing.T) redis.UniversalClient {
		return cluster.Client(t, func(o *redis.ClusterOptions) { o.Username, o.Password = name, password })
	}
	admin := cluster.Client(t)
	locktest.Run(t, func(*testing.T) locktest.Backend { return locktest.OnRedis(admin, client) })
}

// These options make go-redis send further commands on each new connection.
func TestDocumentedACLWithClientOptions(t *testing.T) {
	t.Parallel()
	rules := func(rows ...string) []string {
		return documentedACL(t, []string{""}, []string{""}, append(rows, "Locks", "Wait queue", "Client name")...)
	}
	t.Run("cluster", func(t *testing.T) {
		cluster := redistest.StartCluster(t, redistest.Redis7, 1)
		name, password := restrictedUser(t, cluster.Servers[0], rules("Cluster", "Notifications"))
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) {
			o.Username, o.Password, o.ClientName, o.RouteByLatency = name, password, "billing", true
		})
		testenv.Release(t, testenv.Acquire(t, lock.New(rdb), "n"))
	})
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			server := redistest.Start(t, kind)
			acl := append([]string{"resetchannels"}, rules("Database other than 0", notifications(kind))...)
			user := testenv.User(t, server, "app", acl...).Options()
			rdb := server.Client(t, func(o *redis.Options) {
				o.Username, o.Password, o.ClientName, o.DB = user.Username, user.Password, "billing", 1
			})
			testenv.Release(t, testenv.Acquire(t, lock.New(rdb), "n"))
		})
	}
}

func TestDocumentedACLOnSemaphore(t *testing.T) {
	t.Parallel()
	const namespace = "semaphore:"
	rules := conformanceACL(t, namespace, "Notifications", "Semaphores")
	admin, client := restrictedServer(t, redistest.Redis7, rules)
	require.NoError(t, semaphore.Resize(t.Context(), client(t), schema.LockKey(namespace, "resized"), 2))

	remove := func(t *testing.T, name string) {
		require.NoError(t, admin.Del(t.Context(), schema.LockKey(namespace, name)).Err())
	}
	backend := locktest.Backend{
		New: func(t *testing.T, opts ...lock.Option) *lock.Locker {
			return semaphore.New(client(t), 1, opts...)
		},
		Delete: remove,
		Overwrite: func(t *testing.T, name string) {
			remove(t, name)
			key, expires := schema.LockKey(namespace, name), time.Now().Add(time.Minute).UnixMilli()
			require.NoError(t, admin.HSet(t.Context(), key,
				"places", fmt.Sprintf("1 0 %d 1 ", expires),
				"another", fmt.Sprintf("%d 0 0", expires)).Err())
			require.NoError(t, admin.PExpire(t.Context(), key, time.Minute).Err())
		},
		SetFence: func(t *testing.T, name string, n lock.Fence) {
			require.NoError(t, admin.Set(t.Context(), schema.FenceKey(namespace, name), int64(n), 0).Err())
		},
		Waiting: func(t *testing.T, name string) int {
			_, queue := schema.LockAndQueueKeys(namespace, name)
			return int(testenv.Must(admin.LLen(t.Context(), queue).Result()))
		},
		FenceStep: 1000,
	}
	locktest.Run(t, func(*testing.T) locktest.Backend { return backend })
}

func TestDocumentedACLOnReadWriteLock(t *testing.T) {
	for _, kind := range []redistest.Kind{redistest.Redis6, redistest.Redis7} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			t.Parallel()
			_, client := restrictedServer(t, kind, documentedACL(t, []string{schema.ReadWriteNamespace}, []string{""},
				"Locks", "Wait queue", notifications(kind), "Fencing", "Read-write locks"))
			read, write := rwlock.New(client(t), lock.WithFencing())
			ctx := testenv.Within(t)
			awaitQueue := func(n int) {
				queued := func() bool { return testenv.Must(read.Inspect(ctx, "n")).Waiting == n }
				require.Eventually(t, queued, 10*time.Second, time.Millisecond)
			}
			reader := testenv.Acquire(t, read, "n")
			done := make(chan error)
			for i, l := range []*lock.Locker{write, read.With(lock.WithMinHold(time.Minute))} {
				go func() { done <- l.Do(ctx, "n", succeed) }()
				awaitQueue(i + 1)
			}
			require.NoError(t, reader.Extend(ctx, time.Minute))
			require.NoError(t, errors.Join(reader.Release(ctx), <-done, <-done))
			require.ErrorIs(t, write.With(lock.WithMaxWait(50*time.Millisecond)).Do(ctx, "n", succeed), lock.ErrHeld)
			awaitQueue(0)
			testenv.Settle(t, read)
			testenv.Settle(t, write)
		})
	}
}

func TestDocumentedACLNeedsOnlyPrefix(t *testing.T) {
	t.Parallel()
	admin, client := restrictedServer(t, redistest.Redis7, documentedACL(t,
		[]string{"app1:"}, []string{"app1:value"},
		"Locks", "Wait queue", "Notifications", "Fencing", "Custom keys"))
	rdb, prefix := client(t), lock.WithPrefix("app1:")
	holder, waiter := lock.New(rdb, prefix), lock.New(rdb, prefix, lock.WithClockFencing())
	for _, name := range []string{"n", "un}paired", "{tag}:n"} {
		held := testenv.Acquire(t, holder, name)
		done := make(chan error, 1)
		go func() {
			done <- waiter.Do(t.Context(), name, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				key := "app1:value" + name
				return errors.Join(lk.Fence().Set(ctx, rdb, key, "v"), lk.Fence().Get(ctx, rdb, key).Err())
			})
		}()
		_, queue := schema.LockAndQueueKeys("app1:", name)
		assert.Eventually(t, func() bool { return admin.LLen(t.Context(), queue).Val() == 1 },
			30*time.Second, time.Millisecond)
		testenv.Release(t, held)
		require.NoError(t, <-done)
	}
}

func TestDocumentedACLWithGracePeriod(t *testing.T) {
	t.Parallel()
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			const grace = 3 * time.Second
			admin, client := restrictedServer(t, kind, documentedACL(t,
				[]string{"app1:"}, []string{""}, "Locks", "Wait queue", notifications(kind), "Grace period"))
			l := lock.New(client(t), lock.WithPrefix("app1:"), lock.WithGracePeriod(grace))
			lk := testenv.Acquire(t, l, "n")
			require.NoError(t, admin.FlushAll(t.Context()).Err())
			require.NoError(t, lk.Extend(t.Context(), grace), "the key is restored")
			testenv.Release(t, lk)
		})
	}
}

// notifications returns the row of the permissions table that kind needs.
func notifications(kind redistest.Kind) string {
	if kind == redistest.Redis6 {
		return "Notifications without sharded pub/sub (Redis 6.2)"
	}
	return "Notifications"
}

func TestDocumentedACLRestoresInfoAfterDangerous(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	rules, grace := []string{"~lock:*", "~queue:*", "+@all", "-@dangerous"}, lock.WithGracePeriod(time.Minute)
	err := lock.New(testenv.User(t, server, "denied", rules...), grace).Do(testenv.Within(t), "n", succeed)
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.ErrorContains(t, err, "INFO")

	rules = append(rules, documentedACL(t, []string{""}, []string{""}, "Grace period")...)
	err = lock.New(testenv.User(t, server, "app", rules...), grace).TryDo(t.Context(), "n", succeed)
	require.ErrorIs(t, err, lock.ErrGracePeriod)
}

func TestDocumentedACLWithReplicas(t *testing.T) {
	t.Parallel()
	primary, _ := startReplicated(t)
	client := restrictedClients(t, primary, documentedACL(t,
		[]string{""}, []string{""}, "Locks", "Wait queue", "Notifications", "Replicas"))
	lk := acquireReplicated(t, lock.New(client(t), withReplica), "n")
	awaitExtend(t, lk)
	testenv.Release(t, lk)
}

func TestDocumentedACLWithMajority(t *testing.T) {
	t.Parallel()
	primary, _ := startReplicated(t)
	client := restrictedClients(t, primary, documentedACL(t,
		[]string{""}, []string{""}, "Locks", "Wait queue", "Notifications", "Grace period", "Majority"))
	l := lock.New(client(t), lock.WithGracePeriod(3*time.Second), lock.WithMajority(3))
	lk := testenv.Must(l.Acquire(testenv.Within(t), "n"))
	require.NoError(t, lk.Extend(t.Context(), 3*time.Second))
	testenv.Release(t, lk)
}

func TestDocumentedACLRefusesOtherPrefix(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	rules := documentedACL(t, []string{"app1:"}, []string{""}, "Locks", "Wait queue", "Fencing")
	plain := lock.New(testenv.User(t, server, "app", rules...), lock.WithPrefix("app2:"))
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for _, l := range []*lock.Locker{plain, plain.With(lock.WithFencing())} {
		_, err := l.Acquire(ctx, "n")
		require.ErrorContains(t, err, "NOPERM")
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.NoError(t, ctx.Err(), "a denial is not retried")
	}
	require.Zero(t, testenv.Must(server.Client(t).DBSize(ctx).Result()))
}

func TestACLDenialInScriptLeavesNoLock(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	noIncr := testenv.User(t, server, "noincr", "resetchannels", "-@all", "+hello", "+client",
		"+set", "+get", "+pttl", "+pexpire", "+del", "+evalsha", "+eval", "~*")
	_, err := lock.New(noIncr, lock.WithFencing()).Acquire(t.Context(), "denied")
	require.Error(t, err)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.Zero(t, server.Client(t).Exists(t.Context(), "lock:denied").Val())

	noDel := testenv.User(t, server, "nodel", "resetchannels", "-@all", "+hello", "+client",
		"+set", "+get", "+pttl", "+pexpire", "+info", "+evalsha", "+eval", "~*")
	lk := testenv.Acquire(t, lock.New(noDel, lock.WithTTL(time.Second)), "nodel")
	err = lk.Release(t.Context())
	require.Error(t, err)
	require.NotErrorIs(t, err, lock.ErrLost)
	require.NotErrorIs(t, err, lock.ErrUnknown, "the delete was refused")
}
