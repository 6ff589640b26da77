package coordinator_test

// These tests deliver an acquire long after an outage has ended, as TCP does when it
// retransmits for a socket that the client has closed.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const jobKeyTTL = 14 * time.Second // of scheduledJob

func scheduledJob(l *lock.Locker) *lock.Locker {
	return l.With(lock.WithRetryWindow(jobKeyTTL/2), lock.WithMinHold(time.Hour))
}

func tryClaimForHour(ctx context.Context, l *lock.Locker) error {
	_, err := l.TryClaim(ctx, "n", "", time.Hour)
	return err
}

// blackOut starts an outage with the next command that writes a key for ttl, and delivers
// that command at the given time. It first warms l up, so that the command is written.
func blackOut(t *testing.T, w *testenv.World, l *lock.Locker, ttl, outage, arrives time.Duration) {
	testenv.Must(l.TryClaim(t.Context(), "warm", uuid.NewString(), time.Second)) // runs the acquire script
	writesKey := func(args []string) bool { return slices.Contains(args, strconv.FormatInt(ttl.Milliseconds(), 10)) }
	late := w.Proxy.On(writesKey, redistest.DelayRequest(arrives)).Times(1)
	go func() {
		<-late.Hit(1)
		w.Proxy.Silence()
		time.AfterFunc(outage, w.Proxy.Heal)
	}()
	w.Start = time.Now()
}

// requireDeletedAfterArrival checks that a key appears at the given time, and is soon deleted.
func requireDeletedAfterArrival(t *testing.T, w *testenv.World, arrives time.Duration) {
	t.Helper()
	isLock := func(key string) bool { return strings.HasSuffix(key, ":n") }
	time.Sleep(arrives + time.Nanosecond - w.Elapsed())
	require.True(t, slices.ContainsFunc(w.Mini.Keys(), isLock), "the command has not arrived")
	time.Sleep(2 * time.Second)
	require.False(t, slices.ContainsFunc(w.Mini.Keys(), isLock), "the key stays")
}

func TestLongerKeyThatArrivesAfterOutageIsDeleted(t *testing.T) {
	stores := map[string]constructor{
		"lock":   lock.New,
		"permit": func(rdb redis.UniversalClient, _ ...lock.Option) *lock.Locker { return semaphore.New(rdb, 1) },
		"reader": func(rdb redis.UniversalClient, _ ...lock.Option) *lock.Locker {
			read, _ := rwlock.New(rdb)
			return read
		},
		"writer": func(rdb redis.UniversalClient, _ ...lock.Option) *lock.Locker {
			_, write := rwlock.New(rdb)
			return write
		},
	}
	calls := map[string]struct {
		ttl time.Duration
		run func(context.Context, *lock.Locker) error
	}{
		"TryClaim": {time.Hour, tryClaimForHour},
		"Claim": {time.Hour, func(ctx context.Context, l *lock.Locker) error {
			_, err := l.With(lock.WithMaxWait(3*time.Second)).Claim(ctx, "n", "", time.Hour)
			return err
		}},
		"TryDo": {jobKeyTTL, func(ctx context.Context, l *lock.Locker) error {
			return scheduledJob(l).TryDo(ctx, "n", workFor(0))
		}},
		"TryOnce": {jobKeyTTL, func(ctx context.Context, l *lock.Locker) error {
			return scheduledJob(l).TryOnce(ctx, "n", time.Hour, workFor(0))
		}},
	}
	for store, open := range stores {
		for name, call := range calls {
			if store == "reader" && call.ttl == jobKeyTTL {
				continue // a reader has neither a minimum hold nor a done mark
			}
			for _, outage := range []time.Duration{9500 * ms, 50 * time.Second} { // within the TTL, and beyond it
				t.Run(fmt.Sprint(store, "/", name, "/", outage), func(t *testing.T) {
					testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
						l, arrives := open(w.Client), 2*outage+123*ms
						defer testenv.Settle(t, l)
						blackOut(t, w, l, call.ttl, outage, arrives)
						require.ErrorIs(t, call.run(t.Context(), l), lock.ErrUnknown)
						requireDeletedAfterArrival(t, w, arrives)
					})
				})
			}
		}
	}
}

// The job's retry gets the lock. The job fails, so the name should be free for another run.
func TestLongerKeyThatArrivesAfterReleaseIsDeleted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const outage, arrives = 6500 * ms, 13123 * ms
		l, failure := w.Locker(t), errors.New("the job failed")
		blackOut(t, w, l, jobKeyTTL, outage, arrives)
		err := scheduledJob(l).TryOnce(t.Context(), "n", time.Hour, func(context.Context) error { return failure })
		require.ErrorIs(t, err, failure)
		requireDeletedAfterArrival(t, w, arrives)
	})
}

// A reply between two outages does not show that the command had a chance to arrive.
func TestLongerKeyThatArrivesAfterSecondOutageIsDeleted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const arrives = 39123 * ms
		l := w.Locker(t)
		blackOut(t, w, l, time.Hour, 3*time.Second, arrives)
		time.AfterFunc(5*time.Second, w.Proxy.Silence)
		time.AfterFunc(20*time.Second, w.Proxy.Heal)
		require.ErrorIs(t, tryClaimForHour(t.Context(), l), lock.ErrUnknown)
		requireDeletedAfterArrival(t, w, arrives)
	})
}

// The command never arrives.
func TestRollbackOfLongerKeyEnds(t *testing.T) {
	for outage, want := range map[time.Duration]time.Duration{
		0:                                time.Second + testenv.TTL,
		3 * time.Second:                  time.Second + testenv.TTL,
		20 * time.Second:                 45 * time.Second,
		100 * time.Second:                225 * time.Second,
		120 * time.Second:                lease.MaxDelay,
		lease.MaxDelay + 100*time.Second: lease.MaxDelay + 100*time.Second,
	} {
		t.Run(outage.String(), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				blackOut(t, w, l, time.Hour, outage, 24*time.Hour)
				if outage == 0 { // the retry would get the lock
					testenv.Must(w.Direct(t).Claim(t.Context(), "n", "theirs", time.Minute))
				}
				require.Error(t, tryClaimForHour(t.Context(), l))
				require.NoError(t, l.Wait(t.Context()))
				require.GreaterOrEqual(t, w.Elapsed(), want)
				var slack time.Duration
				if outage > testenv.TTL {
					slack = 7 * time.Second // a delete is sent every two seconds, which also stretches the outage
				}
				require.LessOrEqual(t, w.Elapsed(), want+slack)
			})
		})
	}
}

// A job that outlasts the time in which its first attempt could arrive leaves nothing to wait for.
func TestLostAttemptDoesNotDelayWaitAfterLongJob(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		blackOut(t, w, l, jobKeyTTL, 0, 24*time.Hour)
		require.NoError(t, scheduledJob(l).TryDo(t.Context(), "n", workFor(11*time.Second)))
		released := time.Now()
		require.NoError(t, l.Wait(t.Context()))
		require.Zero(t, time.Since(released))
	})
}

func TestWaitEndsRollbackThatHasOutlastedKey(t *testing.T) {
	for _, called := range []time.Duration{10 * time.Second, 30 * time.Second} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			blackOut(t, w, l, jobKeyTTL, 20*time.Second, 24*time.Hour)
			require.ErrorIs(t, scheduledJob(l).TryDo(t.Context(), "n", workFor(0)), lock.ErrUnknown)
			time.Sleep(called - w.Elapsed())
			require.NoError(t, l.Wait(t.Context()))
			require.InDelta(t, max(called, time.Second+jobKeyTTL), w.Elapsed(), float64(time.Second))
			time.Sleep(time.Until(w.Start.Add(21 * time.Second))) // the proxy delivers what it has held back
			synctest.Wait()
			commands := w.Commands()
			time.Sleep(lease.MaxDelay)
			require.Equal(t, commands, w.Commands())
		})
	}
}
