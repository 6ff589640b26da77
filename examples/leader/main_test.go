package main

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// start runs a process until stop is called or the test ends.
func start(t *testing.T, w *testenv.World, plan planFunc) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	rdb := w.Proxy.Client(t)
	var process sync.WaitGroup
	process.Go(func() { assert.NoError(t, run(ctx, rdb, plan)) })
	stop = func() { cancel(); process.Wait() }
	t.Cleanup(stop)
	time.Sleep(100 * time.Millisecond) // processes queue in the order of their start
	return stop
}

func always(replicas int) planFunc {
	return func(context.Context) (int, error) { return replicas, nil }
}

// requireSetting requires that the setting has a value for the next three seconds.
func requireSetting(t *testing.T, w *testenv.World, want string) {
	t.Helper()
	for range 60 {
		time.Sleep(50 * time.Millisecond)
		got, err := w.Mini.Get("scaler:replicas")
		require.NoError(t, err)
		require.Equal(t, want, got, "after %v", w.Elapsed())
	}
}

func TestOneReplicaLeadsUntilShutdown(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		stopLeader, stopStandby := start(t, w, always(1)), start(t, w, always(2))
		start(t, w, always(3))
		requireSetting(t, w, "1")
		stopStandby()
		stopLeader()
		requireSetting(t, w, "3")
	})
}

func TestLeaderThatHangsOrFailsIsReplaced(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		start(t, w, func(ctx context.Context) (int, error) { <-ctx.Done(); return 1, ctx.Err() })
		start(t, w, func(context.Context) (int, error) { return 2, errors.New("no metrics") })
		start(t, w, always(3))
		time.Sleep(29 * time.Second)
		require.False(t, w.Mini.Exists("scaler:replicas"))
		time.Sleep(time.Second)
		requireSetting(t, w, "3")
	})
}

func TestFormerLeaderCannotOverwriteAndRejoins(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		start(t, w, always(1))
		w.Mini.FlushAll() // the leader writes again before a renewal reveals the loss
		stop := start(t, w, always(2))
		requireSetting(t, w, "2")
		stop()
		requireSetting(t, w, "1")
	})
}

func TestLeaderResumesAfterOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		start(t, w, plan)
		stop := start(t, w, always(2))
		w.Proxy.RefuseAll()
		w.Mini.FlushAll()
		time.Sleep(time.Minute)
		stop() // a shutdown does not need Redis
		w.Proxy.Heal()
		time.Sleep(3 * time.Second)
		requireSetting(t, w, "3")
	})
}

func TestMissingPasswordIsFatal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.RequireAuth("secret")
		require.ErrorContains(t, run(t.Context(), w.Client, plan), "NOAUTH")
	})
}
