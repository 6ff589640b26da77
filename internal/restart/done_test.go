package restart_test

// This file checks that the pause hides no finished job from a waiter.

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// onceLockers has every kind of Locker on one server that can run a job once.
var onceLockers = map[string]func(redis.UniversalClient, ...lock.Option) *lock.Locker{
	"lock": lock.New,
	"fenced": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		return lock.New(rdb, opts...).With(lock.WithFencing())
	},
	"semaphore": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		return semaphore.New(rdb, 1, opts...)
	},
	"writer": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		_, write := rwlock.New(rdb, opts...)
		return write
	},
}

// requireWaiterSeesDoneMark runs a job, during which a rival queues and then restart is called.
// The mark expires before the pause ends.
func requireWaiterSeesDoneMark(t *testing.T, first, rival *lock.Locker, restart func()) {
	t.Helper()
	const keep = 5 * time.Second
	ctx, result := testenv.Within(t), make(chan error, 1)
	require.NoError(t, first.Once(ctx, "job", keep, func(context.Context) error {
		go func() {
			result <- rival.Once(ctx, "job", keep, func(context.Context) error { return errors.New("ran again") })
		}()
		restart()
		return nil
	}))
	err := <-result
	require.ErrorIs(t, err, lock.ErrDone)
	require.NotErrorIs(t, err, lock.ErrGracePeriod)
	testenv.Settle(t, first)
	testenv.Settle(t, rival)
}

// restartCleanly restarts the servers once a rival has queued, and returns when it has met the pause.
func restartCleanly(worlds ...*testenv.World) func() {
	return func() {
		time.Sleep(time.Second)
		for _, w := range worlds {
			restart(w, redistest.LoadedSnapshot)
		}
		time.Sleep(2 * time.Second)
	}
}

// requireQueue fails the test if the Locker stops using the wait queue.
func requireQueue(t *testing.T) lock.Option {
	return lock.WithObserver(func(e lock.Event) { assert.NotEqual(t, lock.FellBack, e.Kind, e.Err) })
}

func TestWaiterSeesDoneMarkInPause(t *testing.T) {
	for kind, newLocker := range onceLockers {
		inBubble(t, kind, func(t *testing.T, w *testenv.World) {
			rival := newLocker(w.Client, lock.WithMaxWait(5*time.Second), requireQueue(t))
			requireWaiterSeesDoneMark(t, newLocker(w.Proxy.Client(t)), rival, restartCleanly(w))
		})
	}
	synctest.Test(t, func(t *testing.T) {
		worlds := threeWorlds(t)
		requireWaiterSeesDoneMark(t, redlockOn(t, worlds, 3), redlockOn(t, worlds, 3), restartCleanly(worlds...))
	})
}

func TestWaiterSeesDoneMarkInPauseOfRealServer(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		for name, newLocker := range onceLockers {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := redistest.Start(t, kind)
				admin, paused := s.Client(t), make(chan struct{}, 100)
				first := newLocker(s.Client(t), longPause)
				rival := newLocker(s.Client(t), longPause, lock.WithObserver(func(e lock.Event) {
					if e.Kind == lock.GracePeriod {
						paused <- struct{}{}
					}
				}))
				requireWaiterSeesDoneMark(t, first, rival, func() {
					awaitUptime(t, s, 1)
					require.NoError(t, admin.Save(t.Context()).Err())
					s.Restart(t)
					<-paused
				})
			})
		}
	})
}

func TestDoneMarkInPauseDoesNotAdmitOrHurryOtherWaiters(t *testing.T) {
	for kind, newLocker := range onceLockers {
		inBubble(t, kind, func(t *testing.T, w *testenv.World) {
			first := newLocker(redistest.MiniClient(t, w.Mini))
			require.NoError(t, first.Once(t.Context(), "job", 5*time.Second, nothing))
			began := restart(w, redistest.LoadedSnapshot)
			l := newLocker(w.Client, requireQueue(t))
			require.NoError(t, l.Do(t.Context(), "job", nothing))
			require.Equal(t, testenv.TTL+time.Second, time.Since(began).Round(10*time.Millisecond))
			require.Less(t, w.Commands(), 50)
			testenv.Settle(t, l)
		})
	}
}
