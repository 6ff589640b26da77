package lockcron_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/capture"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

// sharedStore keeps one Locker from waiting for the subscriptions of the others.
type sharedStore struct{ *locktest.Memory }

func (sharedStore) Wait(context.Context) error { return nil }

// start runs the example's scheduler, and returns a function that shuts it down.
func start(t *testing.T, store *locktest.Memory, period time.Duration, job func()) (stop func()) {
	return startSchedule(t, store, gocron.DurationJob(period), job, gocron.WithStartAt(gocron.WithStartImmediately()))
}

func startSchedule(
	t *testing.T, store *locktest.Memory, due gocron.JobDefinition, job func(), opts ...gocron.JobOption,
) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- schedule(ctx, lock.NewWithStore(sharedStore{store}), due, job, opts...) }()
	return func() {
		cancel()
		assert.NoError(t, <-done)
	}
}

// campaign starts a campaign that ends with the test.
func campaign(t *testing.T, store *locktest.Memory, opts ...lock.Option) *lockcron.Elector {
	l := lock.NewWithStore(store, opts...)
	t.Cleanup(func() { assert.NoError(t, l.Wait(context.Background())) })
	return lockcron.Campaign(t.Context(), l, "cron")
}

func TestCampaignRunsStartupJobOnce(t *testing.T) {
	for name, fault := range map[string]func(*locktest.Memory){
		"healthy":          func(*locktest.Memory) {},
		"transient errors": func(m *locktest.Memory) { m.Fail(3, io.EOF) },
		"short outage": func(m *locktest.Memory) {
			m.Silence()
			time.AfterFunc(1500*time.Millisecond, m.Heal)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, processes := range []int{1, 3} {
				synctest.Test(t, func(t *testing.T) {
					store := locktest.New(t)
					fault(store)
					var runs atomic.Int32
					for range processes {
						defer start(t, store, time.Hour, func() { runs.Add(1) })()
					}
					time.Sleep(time.Minute)
					require.EqualValues(t, 1, runs.Load(), "%d processes", processes)
				})
			}
		})
	}
}

func TestCampaignShutdownHasNoOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		var running, succeeded atomic.Bool
		stop := start(t, store, time.Hour, func() {
			running.Store(true)
			time.Sleep(30 * time.Second) // longer than the TTL and gocron's default timeout
			running.Store(false)
		})
		time.Sleep(time.Second)
		assert.True(t, running.Load())
		defer start(t, store, 500*time.Millisecond, func() {
			assert.False(t, running.Load(), "the previous leader's job is still running")
			succeeded.Store(true)
		})()
		stop()
		time.Sleep(2 * time.Second)
		require.True(t, succeeded.Load(), "the successor must not wait for the TTL")
	})
}

func TestCampaignMarksElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var marked atomic.Bool
		campaign(t, locktest.New(t), lock.WithObserver(func(e lock.Event) {
			marked.Store(capture.Read(e.Context, "cron", false).Election)
		}))
		time.Sleep(time.Second)
		require.True(t, marked.Load())
	})
}

func TestCampaignResignsAtOnceDespiteLinger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		ctx, resign := context.WithCancel(t.Context())
		l := lock.NewWithStore(store, lock.WithLinger(time.Second))
		require.NoError(t, lockcron.Campaign(ctx, l, "cron").IsLeader(ctx))
		resign()
		synctest.Wait()
		info, err := lock.NewWithStore(store).Inspect(t.Context(), "cron")
		require.NoError(t, err)
		require.False(t, info.Held)
	})
}

func TestIsLeaderStandbyDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, begin := locktest.New(t), time.Now()
		store.Take("cron", time.Hour)
		require.ErrorContains(t, campaign(t, store).IsLeader(t.Context()), "another")
		require.Zero(t, time.Since(begin))
	})
}

func TestIsLeaderWaitIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, begin := locktest.New(t), time.Now()
		store.Silence()
		defer store.Heal()
		e := campaign(t, store)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, e.IsLeader(ctx))
		require.Equal(t, time.Second, time.Since(begin))
		require.ErrorIs(t, e.IsLeader(t.Context()), lock.ErrUnknown)
		require.Equal(t, 5*time.Second, time.Since(begin))
	})
}

func TestIsLeaderAfterCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t))
		ctx, cancel := context.WithCancel(t.Context())
		e := lockcron.Campaign(ctx, l, "cron")
		assert.NoError(t, e.IsLeader(t.Context()))
		cancel()
		assert.Error(t, e.IsLeader(t.Context()))
		require.NoError(t, l.Wait(t.Context()))
	})
}

func TestCampaignLeavesTimeToStop(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *crashable, *redistest.Proxy){
		"cut off": func(_ *testing.T, _ *crashable, link *redistest.Proxy) { link.RefuseAll() },
		"broken": func(t *testing.T, server *crashable, _ *redistest.Proxy) {
			require.NoError(t, server.locker().Break(t.Context(), "cron", ""))
		},
	} {
		for want, opts := range map[time.Duration][]lock.Option{
			time.Second: nil, 2500 * time.Millisecond: {lock.WithTimeToStop(2500 * time.Millisecond)},
		} {
			t.Run(name+"/"+want.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := newCrashable(t)
					captureLog(t)
					link := redistest.ProxyMini(t, server.mini)
					first := lockcron.Campaign(t.Context(), lock.New(link.Client(t), opts...), "cron")
					require.NoError(t, first.IsLeader(t.Context()))
					next := lockcron.Campaign(t.Context(), server.locker(), "cron")
					end(t, server, link)
					for first.IsLeader(t.Context()) == nil {
						time.Sleep(time.Millisecond)
					}
					stopped := time.Now()
					link.Heal() // so that a release could succeed
					for first.IsLeader(t.Context()) != nil && next.IsLeader(t.Context()) != nil {
						time.Sleep(time.Millisecond)
					}
					require.InDelta(t, want, time.Since(stopped), float64(2*time.Millisecond))
				})
			})
		}
	}
}

// Any process could lead at once, so waiting would only skip runs.
func TestCampaignRejoinsAtOnceIfKeyIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		captureLog(t)
		e := campaign(t, store)
		require.NoError(t, e.IsLeader(t.Context()))
		store.Lose("cron")
		time.Sleep(3600 * time.Millisecond) // until a renewal has noticed, and a little longer
		require.NoError(t, e.IsLeader(t.Context()))
	})
}
