package tracker_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/tracker"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/locktest"
)

func requireOldest(t *testing.T, tr *tracker.Tracker, hold, wait time.Duration) {
	t.Helper()
	require.Equal(t, map[string]tracker.Oldest{"": {Hold: hold, Wait: wait}}, tr.Oldest())
}

// newLocker returns a Locker that reports to tr and is drained after the test.
func newLocker(t *testing.T, tr *tracker.Tracker) *lock.Locker {
	l := lock.NewWithStore(locktest.New(t), lock.WithObserver(func(e lock.Event) { tr.Track(e, "") }))
	t.Cleanup(func() { require.NoError(t, l.Wait(context.Background())) })
	return l
}

func noop(context.Context) error { return nil }

func hang(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestGroupInvalidUTF8(t *testing.T) {
	tr := tracker.New()
	tr.GroupOf = func(name string) string { return name }
	group, _ := tr.Group("a\xff")
	require.Equal(t, "a\uFFFD", group)
}

func TestOldestExcludesLongLived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := tracker.New()
		tr.LongLived = func(name string) bool { return name == "batch" }
		l := newLocker(t, tr)
		election := leader.AsElection(t.Context(), "cron")
		for range 2 {
			go l.Do(t.Context(), "batch", hang)
			go l.Do(election, "cron", hang)
			go leader.Run(t.Context(), l, "controller", hang)
		}
		time.Sleep(time.Minute)
		requireOldest(t, tr, 0, 0)

		go l.Do(election, "taken by the leader", hang)
		time.Sleep(time.Minute)
		requireOldest(t, tr, time.Minute, 0)
	})
}

func TestOldestRecoversFromDroppedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := tracker.New()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		tr.Track(lock.Event{Kind: lock.Granted, ID: 1, At: time.Now(), TTL: 10 * time.Second}, "")
		tr.Track(lock.Event{Kind: lock.Waiting, ID: 2, At: time.Now(), Context: ctx}, "")
		tr.Track(lock.Event{Kind: lock.FellBack, ID: 2}, "")
		time.Sleep(time.Second)
		requireOldest(t, tr, time.Second, time.Second)
		time.Sleep(time.Minute)
		requireOldest(t, tr, 0, 0)
	})
}

func TestOldestKeepsWaitThroughOtherEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := tracker.New()
		for _, kind := range []lock.EventKind{lock.Waiting, lock.GracePeriod, "a future kind"} {
			tr.Track(lock.Event{Kind: kind, ID: 1, At: time.Now()}, "")
		}
		time.Sleep(time.Minute)
		requireOldest(t, tr, 0, time.Minute)
	})
}

func TestOldestFollowsHolder(t *testing.T) {
	hold := func(t *testing.T, l *lock.Locker) *lock.Lock {
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		return lk
	}
	for name, acquire := range map[string]func(*testing.T, *lock.Locker) lock.Locks{
		"WithMaxHold without renewals": func(t *testing.T, l *lock.Locker) lock.Locks {
			return lock.Locks{hold(t, l.With(lock.WithTTL(time.Hour), lock.WithMaxHold(time.Hour)))}
		},
		"Extend": func(t *testing.T, l *lock.Locker) lock.Locks {
			lk := hold(t, l)
			require.NoError(t, lk.Extend(t.Context(), time.Hour))
			return lock.Locks{lk}
		},
		"handoff": func(t *testing.T, l *lock.Locker) lock.Locks {
			first := hold(t, l)
			time.AfterFunc(time.Millisecond, func() { _ = first.Release(t.Context()) })
			return lock.Locks{hold(t, l)}
		},
		"AcquireAll": func(t *testing.T, l *lock.Locker) lock.Locks {
			all, err := l.AcquireAll(t.Context(), []string{"a", "b"})
			require.NoError(t, err)
			return all
		},
		"Handover": func(t *testing.T, l *lock.Locker) lock.Locks {
			ticket, err := hold(t, l).Handover(t.Context())
			require.NoError(t, err)
			time.Sleep(time.Second)
			lk, err := l.Resume(t.Context(), ticket)
			require.NoError(t, err)
			return lock.Locks{lk}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tr := tracker.New()
				l := newLocker(t, tr)
				held := acquire(t, l)
				defer held.Release(t.Context())
				require.NoError(t, newLocker(t, tr).Do(t.Context(), "n", noop)) // on another store
				time.Sleep(time.Minute)
				requireOldest(t, tr, time.Minute, 0)
				require.NoError(t, held.Release(t.Context()))
				require.NoError(t, l.Wait(t.Context()))
				requireOldest(t, tr, 0, 0)
			})
		})
	}
}

func TestSlackOmitsShortLeaseFromQueue(t *testing.T) {
	for _, from := range []lock.Origin{lock.Passed, lock.Handoff} {
		for _, longLived := range []bool{false, true} {
			tr := tracker.New()
			tr.LongLived = func(string) bool { return longLived }
			granted, ttl := time.Now(), 10*time.Second
			renew := func(at time.Duration) (float64, bool) {
				e := lock.Event{Kind: lock.Renewed, At: granted.Add(at), TTL: ttl, Left: time.Second}
				tr.Track(e, "")
				return tr.Slack(e)
			}
			tr.Track(lock.Event{Kind: lock.Granted, At: granted, TTL: ttl, From: from}, "")
			_, ok := renew(10 * time.Millisecond)
			require.False(t, ok, from)
			slack, ok := renew(9 * time.Second)
			require.True(t, ok, "a late renewal counts")
			require.Equal(t, 0.1, slack)
		}
	}
}
