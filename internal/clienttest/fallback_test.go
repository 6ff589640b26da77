package clienttest_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// fallbacksOf returns a variant of l, and a channel with the cause of its first FellBack event.
func fallbacksOf(l *lock.Locker) (*lock.Locker, <-chan error) {
	causes := make(chan error, 1)
	return l.With(lock.WithObserver(func(e lock.Event) {
		if e.Kind == lock.FellBack && len(causes) == 0 {
			causes <- e.Err
		}
	})), causes
}

func TestWaiterFallsBackWhileNewConnectionsFail(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fault, repair []any
		cause         string
	}{
		"password": {
			[]any{"ACL", "SETUSER", "svc", "<secret"}, []any{"ACL", "SETUSER", "svc", ">secret"}, "WRONGPASS",
		},
		"maxclients": {
			[]any{"CONFIG", "SET", "maxclients", 1}, []any{"CONFIG", "SET", "maxclients", 100}, "maxclients|max number",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, server := testenv.Within(t), redistest.Start(t, redistest.Redis7)
			admin := server.Client(t)
			l, causes := fallbacksOf(lock.New(testenv.User(t, server, "svc", "+@all", "~*", "&*")))
			claim := testenv.Must(lock.New(admin).TryClaim(ctx, "n", "", time.Minute))
			require.ErrorIs(t, l.TryDo(ctx, "n", context.Cause), lock.ErrHeld) // opens a connection
			require.NoError(t, admin.Do(ctx, c.fault...).Err())

			done := make(chan error)
			go func() { done <- l.Do(ctx, "n", context.Cause) }()
			select {
			case cause := <-causes:
				require.Regexp(t, c.cause, cause.Error())
			case err := <-done:
				require.FailNow(t, "no fallback", "%v", err)
			}
			require.NoError(t, admin.Do(ctx, c.repair...).Err())
			awaitListener(t, "n", server)
			require.NoError(t, lock.New(admin).ReleaseClaim(ctx, "n", claim.Token))
			require.NoError(t, <-done)
			testenv.Settle(t, l)
		})
	}
}

func TestFailoverIsNoReasonToFallBack(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t)
	primary, replica := sentinel.Primary(t), sentinel.Replica(t)
	testenv.Must(lock.New(primary.Client(t)).TryClaim(t.Context(), "n", "", time.Hour))
	primary.AwaitReplica(t)
	l, causes := fallbacksOf(lock.New(sentinel.Client(t, func(o *redis.FailoverOptions) { o.MaxRetries = -1 })))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var waiting sync.WaitGroup
	waiting.Go(func() { _ = l.Do(ctx, "n", context.Cause) })
	awaitListener(t, "n", primary)

	primary.Kill()
	sentinel.AwaitFailover(t, primary)
	admin := replica.Client(t)
	require.Eventually(t, func() bool {
		return len(admin.PubSubShardChannels(ctx, "*").Val()) > 0
	}, 30*time.Second, 5*time.Millisecond, "the waiter has not subscribed again")
	cancel()
	waiting.Wait()
	testenv.Settle(t, l)
	require.Empty(t, causes)
}
