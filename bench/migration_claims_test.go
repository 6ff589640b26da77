package main

import (
	"context"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// These tests pass tokens between claims and other libraries, as a service does when old
// and new processes serve the requests of one holder.

// sharedKey is the name and the key that both sides lock.
const sharedKey = "job"

// A tokenLibrary locks sharedKey with another library.
type tokenLibrary interface {
	// try makes one attempt to lock for a minute, and returns the key's value.
	try(ctx context.Context) (token string, err error)
	// extend sets the TTL of the token's lock to an hour.
	extend(ctx context.Context, token string) error
	release(ctx context.Context, token string) error
	// requireHeld checks that err is the library's error for a held lock.
	requireHeld(t *testing.T, err error)
}

type redislockTokens struct {
	rdb      *redis.Client
	metadata string
}

func (r redislockTokens) try(ctx context.Context) (string, error) {
	held, err := redislock.Obtain(ctx, r.rdb, sharedKey, time.Minute, &redislock.Options{Metadata: r.metadata})
	if err != nil {
		return "", err
	}
	return held.Token() + held.Metadata(), nil
}

// adopt obtains the lock again, which is redislock's only way from a token to a Lock.
func (r redislockTokens) adopt(ctx context.Context, token string) (*redislock.Lock, error) {
	return redislock.Obtain(ctx, r.rdb, sharedKey, time.Minute, &redislock.Options{Token: token})
}

func (r redislockTokens) extend(ctx context.Context, token string) error {
	held, err := r.adopt(ctx, token)
	if err != nil {
		return err
	}
	return held.Refresh(ctx, time.Hour, nil)
}

func (r redislockTokens) release(ctx context.Context, token string) error {
	held, err := r.adopt(ctx, token)
	if err != nil {
		return err
	}
	return held.Release(ctx)
}

func (redislockTokens) requireHeld(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, redislock.ErrNotObtained)
}

type redsyncTokens struct{ *redsync.Redsync }

func (r redsyncTokens) try(ctx context.Context) (string, error) {
	m := r.NewMutex(sharedKey, redsync.WithExpiry(time.Minute))
	err := m.TryLockContext(ctx)
	return m.Value(), err
}

func (r redsyncTokens) extend(ctx context.Context, token string) error {
	_, err := r.NewMutex(sharedKey, redsync.WithValue(token), redsync.WithExpiry(time.Hour)).ExtendContext(ctx)
	return err
}

func (r redsyncTokens) release(ctx context.Context, token string) error {
	_, err := r.NewMutex(sharedKey, redsync.WithValue(token)).UnlockContext(ctx)
	return err
}

func (redsyncTokens) requireHeld(t *testing.T, err error) {
	t.Helper()
	require.ErrorAs(t, err, new(*redsync.ErrTaken))
}

// withTokenLibraries runs test for each library, on a server of its own.
func withTokenLibraries(t *testing.T, test func(t *testing.T, rdb *redis.Client, l *lock.Locker, old tokenLibrary)) {
	t.Helper()
	for name, open := range map[string]func(*redis.Client) tokenLibrary{
		"redislock": func(rdb *redis.Client) tokenLibrary { return redislockTokens{rdb, ""} },
		"redislock with metadata": func(rdb *redis.Client) tokenLibrary {
			return redislockTokens{rdb, `{"by":"worker-1"}`}
		},
		"redsync": func(rdb *redis.Client) tokenLibrary {
			return redsyncTokens{redsync.New(goredis.NewPool(rdb))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			rdb := redistest.Start(t, redistest.Redis7).Client(t)
			l := lock.New(rdb, lock.WithPollers(), lock.WithKey(func(name string) string { return name }))
			test(t, rdb, l, open(rdb))
		})
	}
}

func TestMigrationOfOldTokenToClaim(t *testing.T) {
	withTokenLibraries(t, func(t *testing.T, rdb *redis.Client, l *lock.Locker, old tokenLibrary) {
		ctx := t.Context()
		token, err := old.try(ctx)
		require.NoError(t, err)

		_, err = l.TryClaim(ctx, sharedKey, "", time.Minute)
		require.ErrorIs(t, err, lock.ErrHeld)
		_, err = l.ExtendClaim(ctx, sharedKey, "another", time.Hour)
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorIs(t, l.ReleaseClaim(ctx, sharedKey, "another"), lock.ErrLost)

		_, err = l.ExtendClaim(ctx, sharedKey, token, time.Hour)
		require.NoError(t, err)
		require.Greater(t, rdb.PTTL(ctx, sharedKey).Val(), 30*time.Minute)
		require.Equal(t, token, rdb.Get(ctx, sharedKey).Val(), "the old code could no longer release it")

		require.NoError(t, l.ReleaseClaim(ctx, sharedKey, token))
		_, err = old.try(ctx)
		require.NoError(t, err)
	})
}

func TestMigrationOfClaimToOldLibrary(t *testing.T) {
	withTokenLibraries(t, func(t *testing.T, rdb *redis.Client, l *lock.Locker, old tokenLibrary) {
		ctx := t.Context()
		claim, err := l.TryClaim(ctx, sharedKey, "", time.Minute)
		require.NoError(t, err)

		_, err = old.try(ctx)
		old.requireHeld(t, err)

		require.NoError(t, old.extend(ctx, claim.Token))
		require.Greater(t, rdb.PTTL(ctx, sharedKey).Val(), 30*time.Minute)

		require.NoError(t, old.release(ctx, claim.Token))
		require.ErrorIs(t, l.ReleaseClaim(ctx, sharedKey, claim.Token), lock.ErrLost)
		_, err = l.TryClaim(ctx, sharedKey, "", time.Minute)
		require.NoError(t, err)
	})
}
