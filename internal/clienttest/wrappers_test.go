package clienttest_test

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

func TestNewRejectsPipelineAndNilClient(t *testing.T) {
	client := reflect.TypeFor[redis.UniversalClient]()
	for _, pipe := range []reflect.Type{
		reflect.TypeFor[redis.Pipeliner](), reflect.TypeFor[*redis.Pipeline](), reflect.TypeFor[*redis.Tx](),
	} {
		require.False(t, pipe.Implements(client), "%v would have to be refused by New", pipe)
	}
	require.Panics(t, func() { lock.New(nil) })
	require.Panics(t, func() { lock.New((*redis.ClusterClient)(nil)) })
}

func TestAcquireReentrantThroughClone(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		outer, inner := w.Locker(t), lock.New(w.Client.WithTimeout(time.Second))
		another := w.Direct(t)
		require.NoError(t, outer.Do(t.Context(), "n", func(ctx context.Context) error {
			_, err := inner.Acquire(ctx, "n")
			require.ErrorIs(t, err, lock.ErrReentrant)
			_, err = another.TryAcquire(ctx, "n")
			require.ErrorIs(t, err, lock.ErrHeld, "that is another client")
			return nil
		}))
	})
}

type nowhere struct{ lock.Store }

func TestNewPanicsOnInvalidArguments(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer rdb.Close()
	require.PanicsWithValue(t, "lock: nil Option", func() { lock.New(rdb, nil) })
	require.PanicsWithValue(t, "lock: nil Store", func() { lock.NewWithStore((*nowhere)(nil)) })
	require.PanicsWithValue(t, "lock: a Redis client must be comparable; use a pointer", func() {
		lock.New(struct {
			redis.UniversalClient
			names []string
		}{UniversalClient: rdb})
	})
}

// pointerClient is a wrapper that hides nothing.
type pointerClient struct{ *redis.Client }

func TestDoReentrantThroughWrapper(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, wrapped := range []redis.UniversalClient{&pointerClient{w.Client}, &houseClient{w.Client}} {
			ctx, cancel := context.WithTimeout(t.Context(), testenv.TTL)
			defer cancel()
			err := lock.New(w.Client).Do(ctx, "n", func(ctx context.Context) error {
				return lock.New(wrapped).Do(ctx, "n", func(context.Context) error { return nil })
			})
			require.ErrorIs(t, err, lock.ErrReentrant)
		}
	})
}
