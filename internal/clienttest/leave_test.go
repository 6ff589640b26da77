package clienttest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// leaveFreeSemaphore has a waiter on rdb leave while a permit is free, just after prepare.
// With followed, another entry is behind its own, and must be woken.
func leaveFreeSemaphore(
	t *testing.T, kind redistest.Kind, admin, rdb redis.UniversalClient, name string, followed bool, prepare func(),
) {
	rdb.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		if slices.Contains(cmd.Args(), "again") { // a check would take the permit
			<-ctx.Done()
			return ctx.Err()
		}
		return send()
	}))
	holder, waiter := semaphore.New(admin, 1), semaphore.New(rdb, 1)
	key, queue := schema.LockAndQueueKeys("semaphore:", name)
	testenv.Must(holder.Claim(t.Context(), name, "", time.Hour))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- waiter.Do(ctx, name, noWork) }()
	awaitQueued(t, holder, name)

	channel := schema.GrantChannel(key, "next")
	subscribe := admin.SSubscribe
	if kind == redistest.Redis6 {
		subscribe = admin.Subscribe
	}
	next := subscribe(t.Context(), channel)
	defer next.Close()
	testenv.Must(next.Receive(testenv.Within(t)))
	if followed {
		require.NoError(t, admin.RPush(t.Context(), queue, "token 1000 0  0 0 "+channel).Err())
	}
	require.NoError(t, semaphore.Resize(t.Context(), admin, key, 2)) // which wakes nobody
	prepare()
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
	testenv.Settle(t, waiter)
	if followed {
		message, err := next.ReceiveMessage(testenv.Within(t))
		require.NoError(t, err)
		require.Regexp(t, `^try \d+$`, message.Payload)
	}
}

func TestDocumentedACLLetsWaiterWakeNext(t *testing.T) {
	for _, kind := range []redistest.Kind{redistest.Redis6, redistest.Redis7} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			admin, client := restrictedServer(t, kind, conformanceACL(t, "semaphore:", notifications(kind), "Semaphores"))
			leaveFreeSemaphore(t, kind, admin, client(t), "n", true, func() {})
		})
	}
}

// The departure, or the pop that follows it, deletes the queue. A lock's script does not
// run at all then, because the key of a free lock is missing.
func TestFirstWaiterLeavesFreeSemaphoreDuringMigration(t *testing.T) {
	onClusterKinds(t, func(t *testing.T, kind redistest.Kind) {
		cluster := startCalmCluster(t, kind, 2)
		for name, followed := range map[string]bool{"alone": false, "followed": true} {
			m := newMigration(t, cluster, schema.LockKey("semaphore:", name))
			rdb := forbidAborts(t, cluster.Client(t))
			leaveFreeSemaphore(t, kind, cluster.Client(t), rdb, name, followed, func() { m.begin(t) })
		}
	})
}
