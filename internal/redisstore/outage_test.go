package redisstore_test

// This file tests what the errors and the log say while no lock is granted.

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// causesOf returns the sentinels that err matches.
func causesOf(err error) (causes []error) {
	for _, cause := range []error{lock.ErrHeld, lock.ErrGracePeriod, lock.ErrNotReplicated, lock.ErrUnknown} {
		if errors.Is(err, cause) {
			causes = append(causes, cause)
		}
	}
	return causes
}

// outages maps each cause to a function that brings it about, and returns the
// options of a Locker that it affects.
var outages = map[error]func(*testing.T, world) []lock.Option{
	lock.ErrHeld: func(t *testing.T, w world) []lock.Option {
		lk := testenv.Acquire(t, w.Direct(t), "job")
		t.Cleanup(func() { testenv.Release(t, lk) })
		return []lock.Option{withReplica}
	},
	lock.ErrGracePeriod: func(*testing.T, world) []lock.Option {
		return []lock.Option{lock.WithGracePeriod(time.Hour), withMajority}
	},
	lock.ErrNotReplicated: func(_ *testing.T, w world) []lock.Option {
		w.Replicas.Store(0)
		return []lock.Option{withGrace, withMajority}
	},
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// stream calls Do for one name at every interval, and returns the errors in the
// order of the calls. Each queue head has at most that interval left.
func stream(t *testing.T, l *lock.Locker, calls int, interval time.Duration) []error {
	errs := make([]error, calls)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() { errs[i] = l.Do(t.Context(), "job", nothing) })
		time.Sleep(interval)
	}
	all.Wait()
	return errs
}

// The limit falls at every point of a try.
func TestLimitDoesNotHideCause(t *testing.T) {
	for cause, begin := range outages {
		t.Run(cause.Error(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				l := w.Locker(t, begin(t, w)...)
				w.Proxy.Latency(70 * time.Millisecond)
				require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), cause) // connects
				for wait := 500 * time.Millisecond; wait < 1500*time.Millisecond; wait += 60 * time.Millisecond {
					for _, err := range stream(t, l.With(lock.WithMaxWait(wait)), 3, 30*time.Millisecond) {
						require.Equal(t, []error{cause}, causesOf(err), "WithMaxWait(%v): %v", wait, err)
					}
					err := l.Do(testenv.CancelAfter(t, wait, nil), "job", nothing)
					require.Equal(t, []error{cause}, causesOf(err), "cancelled after %v: %v", wait, err)
					require.ErrorIs(t, err, context.Canceled)
				}
			})
		})
	}
}

// A claim first tries its caller's token, and then waits under a random one.
func TestLimitDoesNotHideCauseOfClaim(t *testing.T) {
	for cause, begin := range outages {
		t.Run(cause.Error(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				l := w.Locker(t, begin(t, w)...)
				require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), cause)
				_, err := l.TryClaim(t.Context(), "job", "order-1", time.Second) // loads the script
				require.ErrorIs(t, err, cause)
				w.Proxy.Latency(70 * time.Millisecond)
				_, err = l.Claim(within(t, 100*time.Millisecond), "job", "order-1", time.Second)
				require.Equal(t, []error{cause}, causesOf(err), "%v", err)

				w.Proxy.Latency(0)
				w.Proxy.On(redistest.Arg("order-1"), redistest.SwallowReply()).Times(1)
				_, err = l.Claim(within(t, 3*time.Second), "job", "order-1", time.Second)
				require.Equal(t, []error{cause, lock.ErrUnknown}, causesOf(err), "the token may hold the key: %v", err)
			})
		})
	}
}

// shortWait matches a WAIT that ends before replicas 5 ms away can reply.
func shortWait(args []string) bool {
	return redistest.Cmd("WAIT")(args) && len(args[2]) == 1 && args[2] < "5"
}

func TestShortWaitDoesNotHideHolder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, outages[lock.ErrHeld](t, w)...)
		short := w.Proxy.On(shortWait, redistest.ReplaceReply("UNBLOCKED"))
		const calls, interval = 200, 23 * time.Millisecond
		const lastIsAlone = (calls-2)*interval + time.Second
		time.AfterFunc(lastIsAlone-time.Millisecond, func() {
			assert.Zero(t, short.Hits(), "a try that others wait for has enough time")
		})
		for _, err := range stream(t, l.With(lock.WithMaxWait(time.Second)), calls, interval) {
			require.Equal(t, []error{lock.ErrHeld}, causesOf(err), "%v", err)
		}
		before := short.Hits()
		err := l.Do(within(t, 40*time.Millisecond), "job", nothing) // it queues again with 4 ms left
		require.Equal(t, []error{lock.ErrHeld}, causesOf(err), "%v", err)
		require.Greater(t, short.Hits(), before)
	})
}

// The lock is granted 10 ms before the deadline, too late for its replicas.
func TestShortWaitAfterGrantReportsHolder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, w.Direct(t), "job")
		time.AfterFunc(time.Second, func() { _ = lk.Release(context.Background()) })
		short := w.Proxy.On(shortWait, redistest.ReplaceReply("UNBLOCKED"))
		err := w.Locker(t, withReplica).Do(within(t, 1010*time.Millisecond), "job", nothing)
		require.Equal(t, []error{lock.ErrHeld}, causesOf(err), "%v", err)
		require.NotZero(t, short.Hits())
	})
}

// No single caller has the time to notice the new fault.
func TestCauseDoesNotHideLaterFault(t *testing.T) {
	for _, c := range []struct {
		before, after error
		fault         func(world)
	}{
		{lock.ErrHeld, lock.ErrUnknown, func(w world) { w.Proxy.Silence() }},
		{lock.ErrGracePeriod, lock.ErrUnknown, func(w world) { w.Proxy.Silence() }},
		{lock.ErrNotReplicated, lock.ErrUnknown, func(w world) { w.Proxy.Silence() }},
		{lock.ErrHeld, lock.ErrNotReplicated, func(w world) { w.Replicas.Store(0) }},
		{lock.ErrGracePeriod, lock.ErrNotReplicated, world.promote},
	} {
		t.Run(c.before.Error()+", then "+c.after.Error(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				l := w.Locker(t, outages[c.before](t, w)...).With(lock.WithMaxWait(time.Second))
				time.AfterFunc(2*time.Second, func() { c.fault(w) })
				errs := stream(t, l, 50, 100*time.Millisecond)
				w.Proxy.Heal()
				require.ErrorIs(t, errs[0], c.before)
				require.ErrorIs(t, errs[len(errs)-1], c.after)
				require.NotErrorIs(t, errs[len(errs)-1], lock.ErrHeld)
			})
		})
	}
}

// loadQueueScript makes the server cache the wait queue's script.
func loadQueueScript(t *testing.T, w world) {
	t.Helper()
	defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "other"))
	require.ErrorIs(t, w.Direct(t).Do(within(t, time.Second), "other", nothing), lock.ErrHeld)
}

// The key becomes free, but no queue head has two round trips left for its try.
func TestRefusalDoesNotOutlastCause(t *testing.T) {
	const lasts, interval = 3 * time.Second, 17 * time.Millisecond
	fails := redistest.ReplaceReply("UNBLOCKED")
	late := redistest.DelayReply(40 * time.Millisecond) // a caller waits for a reply until 20 ms after its limit
	grace := []lock.Option{lock.WithGracePeriod(lasts), lock.WithTTL(lasts)}
	for name, c := range map[string]struct {
		cause     error
		options   []lock.Option
		shortWait redistest.Action
	}{
		"holder, WAIT fails":       {lock.ErrHeld, nil, fails},
		"grace period, WAIT fails": {lock.ErrGracePeriod, grace, fails},
		"grace period, no reply":   {lock.ErrGracePeriod, grace, late},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				loadQueueScript(t, w) // every WAIT is late, which would leave no time for an EVAL after NOSCRIPT
				if errors.Is(c.cause, lock.ErrHeld) {
					_, err := w.Direct(t).TryClaim(t.Context(), "job", "", lasts)
					require.NoError(t, err)
				}
				l := w.Locker(t, c.options...).With(withReplica, lock.WithMaxWait(time.Second))
				w.Proxy.On(shortWait, c.shortWait)
				w.Proxy.On(redistest.Cmd("WAIT"), late)
				for i, err := range stream(t, l, 300, interval) {
					switch end := time.Duration(i)*interval + time.Second; {
					case end < lasts:
						require.Equal(t, []error{c.cause}, causesOf(err), "at %v: %v", end, err)
					case end > lasts+time.Second:
						require.NoError(t, err, "at %v", end)
					}
				}
			})
		})
	}
}

// One caller runs out of time while it deletes its key.
func TestFailedRollbackDoesNotConcernLaterCallers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withReplica)
		require.NoError(t, l.Do(t.Context(), "job", nothing)) // loads the scripts
		w.Replicas.Store(0)
		w.Proxy.On(testenv.OtherScripts, redistest.SwallowReply()).Times(1)
		errs := stream(t, l.With(lock.WithMaxWait(time.Second)), 50, 50*time.Millisecond)
		require.Equal(t, []error{lock.ErrNotReplicated, lock.ErrUnknown}, causesOf(errs[0]), "%v", errs[0])
		for _, err := range errs[10:] {
			require.Equal(t, []error{lock.ErrNotReplicated}, causesOf(err), "%v", err)
		}
	})
}

// No queue head lasts for a round trip.
// The calls continue for longer than the holder's TTL.
func TestHolderStandsOnSlowLinkUnderLoad(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, outages[lock.ErrHeld](t, w)...).With(lock.WithMaxWait(time.Second))
		w.Proxy.Latency(70 * time.Millisecond)
		for _, err := range stream(t, l, 600, 23*time.Millisecond) {
			require.Equal(t, []error{lock.ErrHeld}, causesOf(err), "%v", err)
		}
	})
}

// The server replies to WAIT too late for any queue head but the first.
func TestMissingReplicasStandWhileServerAcceptsConnections(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, outages[lock.ErrNotReplicated](t, w)...).With(lock.WithMaxWait(time.Second))
		stream(t, l, 10, 50*time.Millisecond) // loads the scripts
		time.AfterFunc(time.Second/2, func() {
			w.Proxy.On(redistest.Cmd("WAIT"), redistest.DelayReply(100*time.Millisecond))
		})
		for _, err := range stream(t, l, 100, 50*time.Millisecond) {
			require.Equal(t, []error{lock.ErrNotReplicated}, causesOf(err), "%v", err)
		}
	})
}

// No queue head lasts for two round trips, but their try times out.
func TestGracePeriodStandsForOneSecondOfSilence(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, outages[lock.ErrGracePeriod](t, w)...).With(lock.WithMaxWait(time.Second))
		w.Proxy.Latency(70 * time.Millisecond)
		time.AfterFunc(time.Second, w.Proxy.Silence)
		errs := stream(t, l, 30, 100*time.Millisecond)
		w.Proxy.Heal()
		require.Equal(t, []error{lock.ErrGracePeriod}, causesOf(errs[9]), "%v", errs[9])
		require.ErrorIs(t, errs[len(errs)-1], lock.ErrUnknown)
	})
}

// A Locker that sends no WAIT needs no time for one.
func TestRefusedWriteIsRetriedUntilDeadline(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		w.Proxy.On(testenv.SetNX, redistest.ReplyError("NOREPLICAS Not enough good replicas to write."))
		require.NoError(t, w.Locker(t).Do(within(t, 250*time.Millisecond), "job", nothing))
	})
}

// The second try, a second after the first, gets no reply.
func TestGracePeriodStandsUntilReplyIsOverdue(t *testing.T) {
	for left, unknown := range map[time.Duration]bool{229 * time.Millisecond: false, 251 * time.Millisecond: true} {
		inVirtualTime(t, func(t *testing.T, w world) {
			time.AfterFunc(time.Second/2, func() { w.Proxy.On(redistest.Any(), redistest.SwallowReply()).Times(1) })
			err := w.Locker(t, withGrace).Do(within(t, time.Second+left), "job", nothing)
			require.ErrorIs(t, err, lock.ErrGracePeriod)
			require.Equal(t, unknown, errors.Is(err, lock.ErrUnknown), "%v", err)
		})
	}
}

func TestMissingReplicasErrorNamesSetting(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	check := func(setting string, opts ...lock.Option) {
		t.Helper()
		for _, l := range []*lock.Locker{lock.New(rdb, opts...), lock.New(renamer{rdb}, opts...)} {
			err := l.TryDo(t.Context(), "other", nothing)
			require.ErrorIs(t, err, lock.ErrNotReplicated)
			require.Regexp(t, `^lock: acquire "other": not acknowledged by enough replicas for `+setting, err.Error())
		}
	}
	check("WithReplicas", withReplica)
	check("WithMajority", withGrace, withMajority)
	require.NoError(t, rdb.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	check("the server's min-replicas-to-write: NOREPLICAS")
	check("the server's min-replicas-to-write: NOREPLICAS.*WithMajority", withGrace, withMajority)
}

// logged returns an option that sets a logger, and a function that counts its
// lines which contain text.
func logged(text string) (lock.Option, func() int) {
	var log testenv.LogBuffer
	return lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))), func() int {
		synctest.Wait()
		return strings.Count(log.String(), text)
	}
}

// tryEveryWay makes calls that do not wait, for different names.
func tryEveryWay(t *testing.T, l *lock.Locker, want error) {
	t.Helper()
	_, err := l.TryClaim(t.Context(), "claim", "order-1", time.Second)
	require.ErrorIs(t, err, want)
	require.ErrorIs(t, l.TryDo(t.Context(), "a", nothing), want)
	require.ErrorIs(t, l.With(lock.WithOwner("me")).TryDo(t.Context(), "b", nothing), want)
}

func TestGracePeriodIsLoggedOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		logger, lines := logged("no lock is granted during a grace period")
		l := w.Locker(t, withGrace, logger)
		w.Proxy.Latency(7 * time.Millisecond)
		_, _ = l.TryClaim(t.Context(), "claim", "order-1", time.Second)
		require.Equal(t, 1, lines())
		tryEveryWay(t, l, lock.ErrGracePeriod)
		require.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, nothing))
		require.Equal(t, 1, lines())

		for want := 2; want <= 3; want++ { // the third begins during the second
			w.ID.Add(1)
			tryEveryWay(t, l, lock.ErrGracePeriod)
			time.Sleep(time.Second)
			require.Equal(t, want, lines())
		}
	})
}

func TestMissingReplicasAreLoggedOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		logger, lines := logged("no lock is granted until enough replicas")
		l := w.Locker(t, withGrace, withMajority, logger)
		for outage := range 2 {
			require.NoError(t, l.Do(t.Context(), "job", nothing))
			w.Replicas.Store(0)
			require.ErrorIs(t, l.TryDo(within(t, 249*time.Millisecond), "job", nothing), lock.ErrNotReplicated)
			require.Equal(t, outage, lines(), "so short a WAIT can fail with healthy replicas")
			require.ErrorIs(t, l.TryDo(within(t, 250*time.Millisecond), "job", nothing), lock.ErrNotReplicated)
			require.Equal(t, outage+1, lines())
			tryEveryWay(t, l, lock.ErrNotReplicated)
			require.Error(t, l.Do(within(t, 70*time.Second), "job", nothing))
			require.Equal(t, outage+1, lines())
			w.Replicas.Store(1)
		}
	})
}

// A wrapped client confirms an acquire as a cluster client does, by repeating it with
// a WAIT. In a planned switchover, either command can fail.
func TestFailureWithoutCountIsNotLoggedAsMissingReplicas(t *testing.T) {
	for command, reply := range map[string]string{"EVAL": "BUSY running a script", "WAIT": "UNBLOCKED"} {
		t.Run(command, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				logger, lines := logged("no lock is granted")
				l := lock.New(renamer{w.Proxy.Client(t)}, withReplica, logger)
				defer testenv.Settle(t, l)
				confirms := redistest.All(redistest.Cmd(command, command+"SHA"), redistest.Not(testenv.SetNX))
				failure := w.Proxy.On(confirms, redistest.ReplaceReply(reply))
				err := l.TryDo(t.Context(), "n", nothing)
				require.ErrorIs(t, err, lock.ErrNotReplicated)
				require.ErrorContains(t, err, reply)
				require.Zero(t, lines())

				failure.Off()
				w.Replicas.Store(0)
				require.ErrorIs(t, l.TryDo(t.Context(), "other", nothing), lock.ErrNotReplicated)
				require.Equal(t, 1, lines())
			})
		})
	}
}
