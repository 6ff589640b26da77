package leader_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/locktest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestRunFailsOverAfterResignationAndPartition(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		leads, resign, ended := make(chan string), make(chan error), make(chan error, 2)
		var cancelled time.Time // when a leader's context ended
		process := func(name string, l *lock.Locker) {
			ended <- leader.Run(ctx, l, "n", func(ctx context.Context) error {
				leads <- name
				select {
				case err := <-resign:
					return err
				case <-ctx.Done():
					cancelled = time.Now()
					return context.Cause(ctx)
				}
			})
		}
		go process("a", w.Locker(t, lock.WithMaxWait(time.Millisecond)))
		require.Equal(t, "a", <-leads)
		go process("b", w.Direct(t))
		time.Sleep(time.Minute)
		resign <- errors.New("failed")
		require.Equal(t, "b", <-leads, "b was next in the wait queue")
		resign <- nil
		require.NoError(t, <-ended)
		require.Equal(t, "a", <-leads, "a has rejoined the election")

		go process("b", w.Direct(t))
		time.Sleep(time.Minute)
		w.Proxy.Silence()
		start := time.Now()
		require.Equal(t, "b", <-leads)
		require.False(t, cancelled.IsZero())
		require.Less(t, time.Since(start), testenv.TTL+50*time.Millisecond)
		cancel()
		w.Proxy.Heal()
		for range 2 {
			require.ErrorIs(t, <-ended, context.Canceled)
		}
	})
}

func TestRunResignsAtOnceDespiteLinger(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithLinger(time.Second))
		require.NoError(t, leader.Run(t.Context(), l, "n", func(context.Context) error { return nil }))
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestRunLogsToLoggerOfLocker(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	synctest.Test(t, func(t *testing.T) {
		var own, standard testenv.LogBuffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&standard, nil)))
		plain := lock.NewWithStore(locktest.New(t))
		logging := plain.With(lock.WithLogger(slog.New(slog.NewTextHandler(&own, nil))))
		failOnce := func(ctx context.Context, l *lock.Locker, failure error) error {
			return leader.Run(ctx, l, "n", func(context.Context) (err error) {
				err, failure = failure, nil
				return err
			})
		}
		require.NoError(t, failOnce(t.Context(), logging, errors.New("first")))
		require.Contains(t, own.String(), `leader failed; rejoining the election" name=n error=first`)
		require.Empty(t, standard.String())

		require.NoError(t, logging.Do(t.Context(), "outer", func(ctx context.Context) error {
			return failOnce(ctx, plain, errors.New("second"))
		}))
		require.Contains(t, standard.String(), "error=second")
		require.NotContains(t, own.String(), "second", "an outer lock's logger is not the leader's")
	})
}

func TestRunLogsFailureDuringShutdown(t *testing.T) {
	unsaved, sigterm := errors.New("checkpoint not saved"), errors.Join(errors.New("SIGTERM"), errors.New("deployment"))
	for name, tc := range map[string]struct {
		result func(context.Context) error
		logged bool
	}{
		"failure":        {func(context.Context) error { return unsaved }, true},
		"joined failure": {func(ctx context.Context) error { return errors.Join(ctx.Err(), unsaved) }, true},
		"own timeout":    {func(context.Context) error { return context.DeadlineExceeded }, true},
		"context error":  {context.Context.Err, false},
		"cause":          {context.Cause, false},
		"wrapped cause":  {func(ctx context.Context) error { return fmt.Errorf("poll: %w", context.Cause(ctx)) }, false},
		"joined stops":   {func(ctx context.Context) error { return errors.Join(ctx.Err(), context.Cause(ctx)) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var logs testenv.LogBuffer
				l := lock.NewWithStore(locktest.New(t), lock.WithLogger(slog.New(slog.NewTextHandler(&logs, nil))))
				terms := 0
				err := leader.Run(testenv.CancelAfter(t, time.Second, sigterm), l, "n", func(ctx context.Context) error {
					if terms++; terms == 1 {
						return errors.New("uses up the minute's log entry")
					}
					<-ctx.Done()
					return tc.result(ctx)
				})
				require.Equal(t, context.Canceled, err)
				require.Equal(t, tc.logged, strings.Contains(logs.String(), `failed while stopping" name=n`), &logs)
			})
		})
	}
}

func TestRunDoesNotLogLossAgainDuringShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logs testenv.LogBuffer
		store := locktest.New(t)
		l := lock.NewWithStore(store, lock.WithLogger(slog.New(slog.NewTextHandler(&logs, nil))))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.Equal(t, context.Canceled, leader.Run(ctx, l, "n", func(held context.Context) error {
			store.Lose("n")
			<-held.Done()
			cancel()
			return context.Cause(held)
		}))
		require.NotContains(t, logs.String(), "leader failed")
	})
}

func TestRunReturnsPermanentError(t *testing.T) {
	err := leader.Run(t.Context(), lock.Default(), "n", func(context.Context) error { panic("ran") })
	require.ErrorIs(t, err, lock.ErrNoDefault)
}

func TestRunRejectsNilFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, start := locktest.New(t), time.Now()
		store.Take("n", time.Hour)
		err := leader.Run(t.Context(), lock.NewWithStore(store), "n", nil)
		require.ErrorAs(t, err, new(*lock.Error))
		require.EqualError(t, err, `lock: do "n": nil function`)
		require.Zero(t, time.Since(start), "Run must not wait for the lock")
	})
}

func TestRunKeepsLeadingAfterFlush(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Replicate(t)
		l, start, terms := w.Locker(t, lock.WithGracePeriod(testenv.TTL)), time.Now(), 0
		require.NoError(t, leader.Run(t.Context(), l, "n", func(ctx context.Context) error {
			require.GreaterOrEqual(t, time.Since(start), testenv.TTL, "the first use waits for a grace period")
			if terms++; terms == 1 {
				w.Mini.FlushAll()
			}
			time.Sleep(2 * testenv.TTL)
			return context.Cause(ctx)
		}))
		require.Equal(t, 1, terms)
	})
}

func TestRunRejoinsWhenReplicaReturns(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		server := w.Replicate(t)
		l, terms := w.Locker(t, lock.WithReplicas(1)), 0
		require.NoError(t, leader.Run(t.Context(), l, "n", func(ctx context.Context) error {
			require.EqualValues(t, 1, server.Replicas.Load())
			if terms++; terms == 1 {
				server.Replicas.Store(0)
				time.AfterFunc(testenv.TTL+5*time.Second, func() { server.Replicas.Store(1) })
				time.Sleep(testenv.TTL)
			}
			return context.Cause(ctx)
		}))
		require.Equal(t, 2, terms)
	})
}

func TestWatchYieldsLeaderAndChanges(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, watcher := w.Direct(t), w.Locker(t)
		owners := make(chan string)
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer close(owners)
			for info, err := range leader.Watch(ctx, watcher, "n") {
				if err != nil {
					owners <- "error"
				} else {
					owners <- info.Owner
				}
			}
		}()
		require.Empty(t, <-owners)
		for _, name := range []string{"a", "b"} {
			lk := testenv.Acquire(t, l.With(lock.WithOwner(name)), "n")
			require.Equal(t, name, <-owners)
			time.Sleep(time.Minute)
			testenv.Release(t, lk)
			require.Empty(t, <-owners)
		}
		w.Proxy.RefuseAll()
		w.Proxy.Cut()
		require.Equal(t, "error", <-owners)
		time.Sleep(time.Minute)
		w.Proxy.Heal()
		require.Empty(t, <-owners)
		cancel()
		_, more := <-owners
		require.False(t, more)
	})
}

func TestWatchYieldsResignationDuringMinHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t), lock.WithMinHold(time.Minute))
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		time.AfterFunc(5*time.Second, func() { _ = lk.Release(context.Background()) })
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		var held []bool
		for i := range leader.Watch(ctx, l, "n") {
			held = append(held, i.Held)
		}
		require.Equal(t, []bool{true, false}, held)
	})
}
