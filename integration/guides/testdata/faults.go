package guides

// These tests run the code in the package comment of locktest, which supplies the
// adapted tests and the variable faults. The manual's settings supply production.

import (
	"context"
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/locktest"
)

var jobKind = flag.String("job", "", `"late" or "endless", for a job that ignores its context`)

// job is a user's code under test.
func job(ctx context.Context) error {
	for *jobKind == "endless" {
		time.Sleep(time.Second)
	}
	if *jobKind == "late" {
		time.Sleep(time.Minute)
	}
	<-ctx.Done()
	return ctx.Err()
}

// options are those of the adapted tests.
var options []lock.Option

func withEachLocker(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	for i := range production {
		options = production[i]
		t.Run(fmt.Sprint("Locker ", i), test)
	}
}

func TestExamplesWithProductionOptions(t *testing.T) {
	withEachLocker(t, func(t *testing.T) {
		adaptedJobStopsWhenLockIsLost(t)
		adaptedJobGivesUpWhenLockIsHeld(t)
		require.ErrorIs(t, lock.Do(t.Context(), "job", job), lock.ErrNoDefault, "the default is restored")
	})
}

// A fault is a row of the table.
type fault struct {
	want     error
	simulate func(ctx context.Context, locks *locktest.Memory, key string, rdb *redis.Client)
}

func TestFaultBeforeCall(t *testing.T) {
	for _, name := range []string{"a held lock", "an outage", "a grace period"} {
		withEachLocker(t, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, locks := t.Context(), locktest.New(t)
				locker := lock.NewWithStore(locks, options...)
				faults[name].simulate(ctx, locks, locker.Key("job"), nil)
				require.ErrorIs(t, locker.Do(ctx, "job", job), faults[name].want, name)
				require.ErrorIs(t, locker.TryDo(ctx, "job", job), faults[name].want, name)
				if locks.Heal(); name != "a held lock" {
					require.NoError(t, locker.Do(ctx, "job", context.Cause), name)
				}
			})
		})
	}
}

func TestFaultDuringHold(t *testing.T) {
	for _, name := range []string{"a lost lock", "an outage", "a grace period"} {
		withEachLocker(t, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks := locktest.New(t)
				locker := lock.NewWithStore(locks, options...)
				require.ErrorIs(t, locker.Do(t.Context(), "job", func(ctx context.Context) error {
					faults[name].simulate(ctx, locks, locker.Key("job"), nil)
					return job(ctx)
				}), faults["a lost lock"].want, name)
			})
		})
	}
}

func TestStaleFence(t *testing.T) {
	stale := faults["a stale fence"]
	for _, fencing := range []lock.Option{lock.WithClockFencing(), lock.WithFencing()} {
		withEachLocker(t, func(t *testing.T) {
			rdb := redis.NewClient(&redis.Options{Addr: miniredis.RunT(t).Addr()})
			defer rdb.Close()
			locks := locktest.New(t)
			locker := lock.NewWithStore(locks, options...).With(fencing)
			write := func(ctx context.Context) error {
				held, _ := lock.FromContext(ctx)
				return held.Fence().Set(ctx, rdb, "data", 1)
			}
			require.NoError(t, locker.Do(t.Context(), "job", write))
			stale.simulate(t.Context(), locks, locker.Key("job"), rdb)
			require.ErrorIs(t, locker.Do(t.Context(), "job", write), stale.want)
		})
	}
}
