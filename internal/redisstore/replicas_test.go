package redisstore_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var withReplica = lock.WithReplicas(1)

func TestReplicasTooFewLeaveNoKey(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, lock.WithReplicas(2), lock.WithMaxWait(time.Second))
		err := l.TryDo(t.Context(), "job", nothing)
		require.EqualError(t, err,
			`lock: acquire "job": not acknowledged by enough replicas for WithReplicas: got 1 of 2`)
		require.Empty(t, w.Mini.Keys())
		require.ErrorIs(t, l.Do(t.Context(), "job", nothing), lock.ErrNotReplicated)
		require.ErrorIs(t, l.DoAll(t.Context(), []string{"a", "b"}, nothing), lock.ErrNotReplicated)
		require.Empty(t, w.Mini.Keys())

		time.AfterFunc(time.Second/4, func() { w.Replicas.Store(2) })
		require.NoError(t, l.Do(t.Context(), "job", nothing))
	})
}

func TestReplicasLateRollbackSparesNextGrant(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withReplica)
		require.NoError(t, l.Do(t.Context(), "job", nothing)) // loads the scripts
		w.Replicas.Store(0)
		rollback := w.Proxy.On(testenv.Runs("pass"), redistest.HoldRequest()).Times(1)
		time.AfterFunc(time.Second/2, func() { w.Replicas.Store(1) })
		lk := testenv.Acquire(t, l, "job")
		require.Less(t, w.Elapsed(), 3*time.Second, "the rollback is retried")
		rollback.Release()
		synctest.Wait()
		testenv.Release(t, lk)
	})
}

func TestReplicasCutOffHolderExpires(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, w.Locker(t, withReplica), "job")
		time.Sleep(time.Minute)
		synctest.Wait()
		w.Replicas.Store(0)
		deadline := lk.Deadline()
		require.ErrorIs(t, lk.Extend(t.Context(), time.Minute), lock.ErrNotReplicated)
		time.Sleep(time.Until(deadline) - time.Millisecond)
		require.True(t, lk.Valid())
		time.Sleep(time.Millisecond)
		err := lk.Release(t.Context())
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorIs(t, err, lock.ErrNotReplicated)
	})
}

func TestReplicasGuardEveryWayToTheNextHolder(t *testing.T) {
	for name, lockers := range map[string]func(*testing.T, world) (holder, waiter *lock.Locker){
		"grant from the queue": func(t *testing.T, w world) (_, _ *lock.Locker) {
			return w.Direct(t), w.Locker(t, withReplica)
		},
		"handoff from a variant": func(t *testing.T, w world) (_, _ *lock.Locker) {
			l := w.Locker(t)
			return l, l.With(withReplica)
		},
		"fence reservation": func(t *testing.T, w world) (_, _ *lock.Locker) {
			l := w.Locker(t, withReplica, lock.WithFencing())
			return l, l
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				first, second := lockers(t, w)
				lk := testenv.Acquire(t, first, "job")
				w.Replicas.Store(0)
				waiter := testenv.Wait(t, second, "job")
				testenv.Release(t, lk)
				time.Sleep(time.Second)
				require.False(t, waiter.Served())
				w.Replicas.Store(1)
				time.Sleep(time.Second)
				testenv.Release(t, waiter.Lock(t))
			})
		})
	}
}

func TestReplicasApplyToInheritedSeries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk, l := testenv.Acquire(t, w.Direct(t), "job"), w.Locker(t)
		w.Replicas.Store(0)
		testenv.Wait(t, l.With(lock.WithMaxWait(time.Second)), "job")
		time.AfterFunc(2*time.Second, func() { _ = lk.Release(context.Background()) })
		err := l.With(withReplica, lock.WithMaxWait(5*time.Second)).Do(t.Context(), "job", nothing)
		require.ErrorIs(t, err, lock.ErrNotReplicated)
	})
}

func TestReplicasShareOneWaitPerBatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withReplica, lock.WithTTL(3*time.Second))
		require.NoError(t, l.DoAll(t.Context(), []string{"a", "b", "c"}, func(context.Context) error {
			require.Equal(t, 1, w.Proxy.Count(redistest.Cmd("WAIT")))
			time.Sleep(1500 * time.Millisecond)
			return nil
		}))
		require.Equal(t, 3, w.Proxy.Count(testenv.Renewals))
		require.Equal(t, 2, w.Proxy.Count(redistest.Cmd("WAIT")))
	})
}

func TestReplicasReportRefusedWait(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		const refusal = "ERR this service has no such command"
		w.Proxy.On(redistest.Cmd("WAIT"), redistest.ReplyError(refusal))
		l, lk := w.Locker(t, withReplica), testenv.Acquire(t, w.Direct(t), "held")
		for _, names := range [][]string{{"free"}, {"held"}, {"a", "b"}} {
			err := l.DoAll(t.Context(), names, nothing)
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "WithReplicas: WAIT: "+refusal)
		}
		require.Zero(t, w.Elapsed())
		testenv.Release(t, lk)
		require.Empty(t, w.Mini.Keys())
	})
}

func TestReplicasReportRefusedWaitInGracePeriod(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		w.Proxy.On(redistest.Cmd("WAIT"), redistest.ReplyError("ERR this service has no such command"))
		for _, l := range []*lock.Locker{w.Locker(t), w.Wrapped(t)} {
			l = l.With(withReplica, withGrace)
			require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), errors.ErrUnsupported)
			require.ErrorIs(t, l.Do(t.Context(), "job", nothing), errors.ErrUnsupported)
		}
		require.Zero(t, w.Elapsed())
	})
}

func TestReplicasTooFewAreNotReportedAsHeld(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l, lk := w.Locker(t, withReplica), testenv.Acquire(t, w.Direct(t), "job")
		require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), lock.ErrHeld)
		w.Replicas.Store(0)
		err := l.TryDo(t.Context(), "job", nothing)
		require.ErrorIs(t, err, lock.ErrNotReplicated)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.EqualError(t, w.Wrapped(t).With(withReplica).TryDo(t.Context(), "job", nothing), err.Error())
		testenv.Release(t, lk)
	})
}

func TestReplicasInterruptedTryIsRolledBack(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		w.Replicas.Store(0)
		w.Proxy.On(redistest.Cmd("WAIT"), redistest.DelayReply(200*time.Millisecond))
		for wait := time.Second; wait < 2*time.Second; wait += 50 * time.Millisecond {
			l := w.Locker(t, withReplica, lock.WithMaxWait(wait))
			err := l.Do(t.Context(), "job", nothing)
			require.ErrorIs(t, err, lock.ErrNotReplicated)
			require.NotErrorIs(t, err, lock.ErrUnknown)
			time.Sleep(100 * time.Millisecond)
			require.Empty(t, w.Mini.Keys())
		}
	})
}

func TestReplicasAllowHandoffBetweenEqualVariants(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t)
		first := testenv.Acquire(t, l.With(withReplica), "job")
		waiter := testenv.Wait(t, l.With(withReplica), "job")
		testenv.Release(t, first)
		second := waiter.Lock(t)
		require.True(t, testenv.SameLease(first, second))
		testenv.Release(t, second)
	})
}

// renamer is a wrapper that rewrites a key, but not in pipelines.
type renamer struct{ *redis.Client }

func (r renamer) Process(ctx context.Context, cmd redis.Cmder) error {
	for i, arg := range cmd.Args() {
		if arg == "lock:job" {
			cmd.Args()[i] = "tenant:lock:job"
		}
	}
	return r.Client.Process(ctx, cmd)
}

func TestReplicasDoNotBypassWrapper(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, lock.New(renamer{w.Client}), "job")
		l := lock.New(renamer{w.Client}, withReplica)
		require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), errors.ErrUnsupported)
		testenv.Release(t, lk)
		require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), errors.ErrUnsupported)
		require.NoError(t, l.TryDo(t.Context(), "other", nothing))
		require.Empty(t, w.Mini.Keys())
	})
}

func TestReplicasConfirmationTrustsOnlyItsOwnServer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := lock.New(&struct{ *redis.Client }{w.Client}, withReplica, withGrace, lock.WithFencing())
		require.NoError(t, l.Do(t.Context(), "job", nothing))
		w.Proxy.On(redistest.Arg("-"), redistest.DelayRequest(200*time.Millisecond))

		time.AfterFunc(100*time.Millisecond, func() { _ = w.Mini.Set("fence:{lock:job}:job", "7") })
		lk := testenv.Acquire(t, l, "job")
		require.Equal(t, lock.Fence(7), lk.Fence())
		testenv.Release(t, lk)

		time.AfterFunc(100*time.Millisecond, func() { w.ID.Add(1) })
		require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), lock.ErrGracePeriod)
		testenv.Settle(t, l)
	})
}

// A probe would use up the time that the confirmation has on a slow link.
func TestReplicasConfirmationAfterLostReplyDoesNotProbe(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := lock.New(&struct{ *redis.Client }{w.Client}, withReplica)
		require.NoError(t, l.Do(t.Context(), "job", nothing))
		w.Proxy.On(testenv.SetNX, redistest.DropReply()).Times(1)
		w.Proxy.On(redistest.Cmd("pttl"), redistest.DelayRequest(600*time.Millisecond))
		w.Proxy.On(redistest.Arg("-"), redistest.DelayRequest(600*time.Millisecond))
		require.NoError(t, l.TryDo(t.Context(), "job", nothing))
		testenv.Settle(t, l)
	})
}

// The confirmation, its resend and the rollback each get a second, even if they need
// a new connection.
func TestReplicasConfirmationOnHungServer(t *testing.T) {
	for name, earlierReplicas := range map[string]int{"open connection": 1, "new connection": 0} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ReadTimeout = 5 * time.Second })
				l := lock.New(&struct{ *redis.Client }{rdb}, withReplica)
				require.NoError(t, l.With(lock.WithReplicas(earlierReplicas)).Do(t.Context(), "job", nothing))
				afterSet := func(args []string) bool { return args[0] == "hello" || testenv.OtherScripts(args) }
				hung := w.Proxy.On(afterSet, redistest.HoldRequest())
				began := time.Now()
				err := l.TryDo(t.Context(), "job", nothing)
				require.ErrorIs(t, err, lock.ErrNotReplicated)
				require.ErrorIs(t, err, lock.ErrUnknown)
				require.Less(t, time.Since(began), 3100*time.Millisecond)
				hung.Off()
				hung.Release()
				testenv.Settle(t, l)
			})
		})
	}
}
