package lock_test

import (
	"context"
	"os"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

func TestErrorNamesOperationAndLock(t *testing.T) {
	_, err := lock.Default().Acquire(t.Context(), "")
	var e *lock.Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, "acquire", e.Op)
	require.EqualError(t, err, `lock: acquire "": empty name`)
	require.EqualError(t, lock.Do(t.Context(), "n", nil), `lock: do "n": nil function`)
}

func TestWrongKeyTypeIsPermanentError(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		require.NoError(t, rdb.LPush(t.Context(), "lock:list", "x").Err())
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			l := lock.New(rdb, opts...)
			_, err := l.Acquire(t.Context(), "list")
			require.ErrorContains(t, err, "WRONGTYPE")
			require.NotErrorIs(t, err, lock.ErrUnknown)
		}
	})
}

func TestAcquireStopsOnPermanentStoreError(t *testing.T) {
	require.NoError(t, driver.Permanent(nil))
	err := driver.Permanent(os.ErrNotExist)
	require.ErrorIs(t, err, os.ErrNotExist)
	l := lock.NewWithStore(&failing{err: err})
	_, got := l.Acquire(t.Context(), "n") // returns although its context never ends
	require.ErrorIs(t, got, os.ErrNotExist)
	require.Panics(t, func() { lock.NewWithStore(uncomparable{}) })
}

// failing is a Store that always fails.
type failing struct{ err error }

func (f *failing) Acquire(context.Context, driver.AcquireRequest) (driver.AcquireReply, error) {
	return driver.AcquireReply{}, f.err
}

func (f *failing) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	return driver.ReleaseReply{}, f.err
}

func (f *failing) Renew(_ context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	for i := range rs {
		done(i, driver.RenewReply{}, f.err)
	}
}

func (f *failing) Listen(context.Context, driver.Key, func(string)) (func(), error) {
	return nil, f.err
}

func (f *failing) Wait(context.Context) error { return nil }

type uncomparable struct {
	lock.Store
	_ []int
}
