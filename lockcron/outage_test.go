package lockcron_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

// requireOneRun starts the example in three processes during an outage. It calls
// endOutage once each of them has made more attempts than it would without a window.
func requireOneRun(t *testing.T, newClient func() *redis.Client, endOutage func()) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var runs, decided atomic.Int32
	var schedulers, failed sync.WaitGroup
	for range 3 {
		failed.Add(1)
		store := &retryWatcher{Store: lock.NewStore(newClient()), onRetry: sync.OnceFunc(failed.Done)}
		locker := lock.NewWithStore(store, lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.Refused {
				assert.ErrorIs(t, e.Err, lock.ErrHeld)
				store.onRetry() // a process that gives up must not block the test
			}
			if (e.Kind == lock.Refused || e.Kind == lock.Released) && decided.Add(1) == 3 {
				stop()
			}
		}))
		schedulers.Go(func() {
			now := gocron.OneTimeJob(gocron.OneTimeJobStartImmediately())
			assert.NoError(t, runBilling(ctx, locker, now, []string{"acme"}, func(string) { runs.Add(1) }))
		})
	}
	failed.Wait()
	endOutage()
	schedulers.Wait()
	require.EqualValues(t, 1, runs.Load())
}

// A retryWatcher reports the third attempt on its Store.
type retryWatcher struct {
	lock.Store
	attempts atomic.Int32
	onRetry  func()
}

func (w *retryWatcher) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	if w.attempts.Add(1) == 3 {
		w.onRetry()
	}
	return w.Store.Acquire(ctx, r)
}

func TestSchedulerExampleRunsOnceThroughRestart(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes")
	server.Kill()
	requireOneRun(t, func() *redis.Client { return server.Client(t) }, func() { server.Restart(t) })
}

func TestSchedulerExampleRunsOnceThroughFailover(t *testing.T) {
	sentinels := redistest.StartSentinel(t)
	primary := sentinels.Primary(t)
	failovers := func(quorum int) {
		set := sentinels.Sentinel.Client(t).Do(t.Context(), "SENTINEL", "SET", redistest.SentinelName, "quorum", quorum)
		require.NoError(t, set.Err())
	}
	failovers(2) // more than there are, until the attempts have failed
	primary.Kill()
	requireOneRun(t, func() *redis.Client { return sentinels.Client(t) }, func() { failovers(1) })
}

func TestShutdownEndsRetryWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, logged := locktest.New(t), captureLog(t)
		store.Fail(1000, lock.ErrNotReplicated)
		ctx, stop := context.WithTimeout(t.Context(), 5*time.Second)
		defer stop()
		now, began := gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), time.Now()
		bill := func(string) { t.Error("the job ran without the lock") }
		require.NoError(t, runBilling(ctx, lock.NewWithStore(store), now, []string{"acme"}, bill))
		require.Equal(t, 5*time.Second, time.Since(began))
		require.Regexp(t, "skipping a scheduled run.*context canceled", logged.String())
	})
}

func TestCampaignReportsOutageDespiteRetryWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		store.Fail(1000, lock.ErrNotReplicated)
		l := lock.NewWithStore(store, lock.WithRetryWindow(time.Minute))
		require.ErrorIs(t, lockcron.Campaign(t.Context(), l, "cron").IsLeader(t.Context()), lock.ErrNotReplicated)
	})
}

// wholeLease is the default TTL, less its allowance for clock drift.
const wholeLease = 9898 * time.Millisecond

// The outage ends after the deadline of a holder with a time to stop.
func TestSchedulerKeepsLockThroughOutageOfAlmostTTL(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithTimeToStop(2500 * time.Millisecond)}} {
		synctest.Test(t, func(t *testing.T) {
			store := locktest.New(t)
			l := lock.NewWithStore(store, opts...)
			defer func() { assert.NoError(t, l.Wait(t.Context())) }()
			held, err := lockcron.Adapter(l).Lock(t.Context(), "job")
			require.NoError(t, err)
			store.Silence()
			time.Sleep(wholeLease - time.Millisecond)
			store.Heal()
			time.Sleep(wholeLease)
			require.NoError(t, held.Unlock(t.Context()))
		})
	}
}
