package lock_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// deletesOf matches the commands that could delete token.
func deletesOf(token string) redistest.Match {
	return redistest.All(redistest.Arg(token), func(args []string) bool {
		return testenv.Runs("pass")(args) || testenv.Runs("release")(args)
	})
}

// acquiresOf matches the commands that claim or extend with token.
func acquiresOf(token string) redistest.Match {
	return redistest.All(redistest.Arg(token), testenv.Runs("acquire"))
}

// claimResult is what a call to Claim returned.
type claimResult struct {
	lock.Claim
	err error
}

// startClaim claims "n" for an hour, and returns once the call is blocked or done.
func startClaim(ctx context.Context, l *lock.Locker, token string) <-chan claimResult {
	result := make(chan claimResult, 1)
	go func() {
		c, err := l.Claim(ctx, "n", token, time.Hour)
		result <- claimResult{c, err}
	}()
	synctest.Wait()
	return result
}

func value(w *testenv.World) string {
	v, _ := w.Mini.Get("lock:n")
	return v
}

// warm loads the scripts, so that each later call is one command.
func warm(t *testing.T, l *lock.Locker) {
	testenv.Must(l.Claim(t.Context(), "warm", "w", time.Second))
	require.NoError(t, l.ReleaseClaim(t.Context(), "warm", "w"))
}

func TestClaimLeavesNothingRunning(t *testing.T) {
	for _, token := range []string{"", "mine"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			var log testenv.LogBuffer
			l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			warm(t, l)
			before := w.Commands()
			c := testenv.Must(l.Claim(t.Context(), "n", token, time.Minute))
			testenv.Settle(t, l)
			require.Zero(t, w.Elapsed(), "Wait has nothing to wait for")
			require.Equal(t, c.Token, value(w))
			require.Equal(t, time.Minute, w.Mini.TTL("lock:n"))
			time.Sleep(time.Hour)
			require.Equal(t, 1, w.Commands()-before)
			require.Empty(t, log.String())
			testenv.Release(t, testenv.Must(l.TryAcquire(t.Context(), "n")))
		})
	}
}

func TestClaimRejectsBadInput(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, ctx := w.Locker(t), t.Context()
		for token, want := range map[string]string{
			"a b": "spaces", "a\n": "control", "a\t": "control", "a\x00": "control", "-": "reserved",
			"a:broken": ":broken", "a:brokenly": ":broken", "a:done": ":done", "a:kept": ":kept",
			strings.Repeat("a", 257): "between 1 and 256",
		} {
			_, err := l.Claim(ctx, "n", token, time.Second)
			require.ErrorContains(t, err, want)
			_, err = l.ExtendClaim(ctx, "n", token, time.Second)
			require.ErrorContains(t, err, want)
			require.ErrorContains(t, l.ReleaseClaim(ctx, "n", token), want)
		}
		_, err := l.ExtendClaim(ctx, "n", "", time.Second)
		require.ErrorContains(t, err, "0 bytes")
		require.ErrorContains(t, l.ReleaseClaim(ctx, "n", ""), "0 bytes")
		for _, ttl := range []time.Duration{-time.Second, 0, 9 * time.Millisecond, 1 << 62} {
			_, err = l.TryClaim(ctx, "n", "", ttl)
			require.ErrorContains(t, err, "a TTL of")
			_, err = l.ExtendClaim(ctx, "n", "mine", ttl)
			require.ErrorContains(t, err, "a TTL of")
		}
		_, err = l.Claim(ctx, "", "mine", time.Second)
		require.ErrorContains(t, err, "empty name")
		_, err = l.With(lock.WithGracePeriod(time.Second)).Claim(ctx, "n", "", time.Minute)
		require.ErrorContains(t, err, "longer than the grace period")
		_, err = semaphore.New(w.Proxy.Client(t), 2).Claim(ctx, "n", "mine", time.Second)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.Zero(t, w.Commands())

		testenv.Must(l.Claim(ctx, "n", strings.Repeat("a", 256), 10*time.Millisecond))
	})
}

func TestClaimInsideDoIsReentrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
			_, err := l.Claim(ctx, "n", "mine", time.Second)
			require.ErrorIs(t, err, lock.ErrReentrant)
			require.ErrorIs(t, l.ReleaseClaim(ctx, "n", "mine"), lock.ErrLost)
			return nil
		}))
	})
}

func TestClaimsAreServedInOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		releaser := w.Direct(t)
		holder := testenv.Must(releaser.Claim(t.Context(), "n", "first", time.Hour))
		var results []<-chan claimResult
		for _, token := range []string{"second", "", uuid.New().String(), "fifth"} {
			results = append(results, startClaim(t.Context(), w.Locker(t), token))
		}
		for _, result := range results {
			time.Sleep(3 * time.Second)
			released := testenv.SkipFairnessWindow()
			require.NoError(t, releaser.ReleaseClaim(t.Context(), "n", holder.Token))
			next := <-result
			require.NoError(t, next.err)
			require.Zero(t, time.Since(released))
			require.Equal(t, next.Token, value(w))
			require.Equal(t, time.Hour, w.Mini.TTL("lock:n"))
			holder = next.Claim
		}
	})
}

func TestClaimStopsWaitingWhenItsTokenHolds(t *testing.T) {
	tokens := []string{"mine", uuid.New().String(), uuid.New().String() + ":retry"}
	for _, token := range tokens {
		for _, owner := range []string{"", "me"} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := testenv.Acquire(t, w.Direct(t), "n")
				l := w.Locker(t, lock.WithFencing(), lock.WithOwner(owner))
				other := w.Locker(t, lock.WithFencing(), lock.WithOwner(owner))
				ctx := testenv.Within(t)
				results := []<-chan claimResult{
					startClaim(ctx, l, token), startClaim(ctx, l, token), startClaim(ctx, other, token),
				}
				testenv.Release(t, lk)
				for _, result := range results {
					got := <-result
					require.NoError(t, got.err)
					require.EqualValues(t, 1, got.Fence)
				}
				require.Less(t, w.Elapsed(), 2*time.Second)
			})
		}
	}
}

func TestClaimStopsWaitingBehindAnotherToken(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk, l, ctx := testenv.Acquire(t, w.Direct(t), "n"), w.Locker(t), testenv.Within(t)
		first, other, again := startClaim(ctx, l, "mine"), startClaim(ctx, l, "other"), startClaim(ctx, l, "mine")
		testenv.Release(t, lk)
		require.NoError(t, (<-first).err)
		require.NoError(t, (<-again).err)
		require.Less(t, w.Elapsed(), 2*time.Second)
		require.Empty(t, other)
		require.NoError(t, l.ReleaseClaim(ctx, "n", "mine"))
		require.NoError(t, (<-other).err)
	})
}

func TestClaimHonorsMaxWait(t *testing.T) {
	for _, token := range []string{"", "mine"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			testenv.Must(w.Direct(t, lock.WithOwner("the holder")).Claim(t.Context(), "n", "theirs", time.Hour))
			_, err := w.Locker(t, lock.WithMaxWait(time.Second)).Claim(t.Context(), "n", token, time.Hour)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.NotErrorIs(t, err, lock.ErrUnknown)
			require.ErrorContains(t, err, "the holder")
			require.Equal(t, time.Second, w.Elapsed())
		})
	}
}

func TestClaimCallsAreBoundedOnSilentServer(t *testing.T) {
	for _, connected := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l, ctx := w.Locker(t, lock.WithMaxWait(time.Millisecond)), t.Context()
			if connected {
				warm(t, l)
			}
			w.Proxy.Silence()
			defer w.Proxy.Heal()
			within := func(limit time.Duration, call func() error) {
				start, err := time.Now(), call()
				require.Error(t, err)
				require.NotErrorIs(t, err, context.DeadlineExceeded, "the caller's context has not ended")
				require.LessOrEqual(t, time.Since(start), limit+100*time.Millisecond)
			}
			for _, token := range []string{"mine", ""} {
				within(time.Second, func() error { _, err := l.Claim(ctx, "n", token, time.Second); return err })
			}
			within(2*time.Second, func() error { _, err := l.ExtendClaim(ctx, "n", "mine", time.Second); return err })
			within(2*time.Second, func() error { return l.ReleaseClaim(ctx, "n", "mine") })
		})
	}
}

func TestClaimWaitsOutAnOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.RefuseAll()
		time.AfterFunc(5*time.Second, w.Proxy.Heal)
		require.Equal(t, "mine", testenv.Must(w.Locker(t).Claim(t.Context(), "n", "mine", time.Hour)).Token)
		require.Equal(t, "mine", value(w))
	})
}

func TestClaimResolvesLostReply(t *testing.T) {
	for _, try := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithFencing())
			warm(t, l)
			w.Proxy.On(acquiresOf("mine"), redistest.DropReply()).Times(1)
			claim := l.Claim
			if try {
				claim = l.TryClaim
			}
			require.EqualValues(t, 1, testenv.Must(claim(t.Context(), "n", "mine", time.Hour)).Fence)
			require.Less(t, w.Elapsed(), time.Second)
		})
	}
}

func TestClaimNeverDeletesCallersToken(t *testing.T) {
	for name, fail := range map[string]func(t *testing.T, w *testenv.World, l *lock.Locker) error{
		"lost replies": func(t *testing.T, w *testenv.World, l *lock.Locker) error {
			defer w.Proxy.On(acquiresOf("mine"), redistest.DropReply()).Off()
			_, err := l.TryClaim(t.Context(), "n", "mine", time.Hour)
			return err
		},
		"late reply": func(t *testing.T, w *testenv.World, l *lock.Locker) error {
			testenv.Must(l.Claim(t.Context(), "n", "mine", time.Hour))
			defer w.Proxy.On(acquiresOf("mine"), redistest.DelayReply(90*time.Millisecond)).Off()
			_, err := l.TryClaim(t.Context(), "n", "mine", 100*time.Millisecond)
			return err
		},
		"deadline during the transfer": func(t *testing.T, w *testenv.World, l *lock.Locker) error {
			lk := testenv.Acquire(t, w.Direct(t), "n")
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			result := startClaim(ctx, l, "mine")
			defer w.Proxy.On(acquiresOf("mine"), redistest.SwallowReply()).Off()
			testenv.Release(t, lk)
			return (<-result).err
		},
		"missing replica": func(t *testing.T, w *testenv.World, l *lock.Locker) error {
			replication := w.Replicate(t)
			l = l.With(lock.WithReplicas(1))
			testenv.Must(l.Claim(t.Context(), "n", "mine", time.Hour))
			replication.Replicas.Store(0)
			_, err := l.TryClaim(t.Context(), "n", "mine", time.Hour)
			require.ErrorIs(t, err, lock.ErrNotReplicated)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				warm(t, l)
				require.ErrorIs(t, fail(t, w, l), lock.ErrUnknown)
				testenv.Settle(t, l)
				require.Zero(t, w.Proxy.Count(deletesOf("mine")))
				require.Equal(t, "mine", value(w))
				require.NoError(t, l.ReleaseClaim(t.Context(), "n", "mine"))
			})
		})
	}
}

func TestClaimReportsCommandThatMayStillArrive(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		warm(t, l)
		lk := testenv.Acquire(t, w.Direct(t), "n")
		w.Proxy.On(acquiresOf("mine"), redistest.DelayRequest(5*time.Second)).Times(1)
		_, err := l.TryClaim(t.Context(), "n", "mine", time.Hour)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.ErrorIs(t, err, lock.ErrUnknown)
		testenv.Release(t, lk)
		time.Sleep(5 * time.Second)
		require.Equal(t, "mine", value(w))
	})
}

func TestClaimRollsBackRandomTokens(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		warm(t, l)
		drop := w.Proxy.On(redistest.Not(testenv.Runs("pass")), redistest.DropReply())
		_, err := l.TryClaim(t.Context(), "n", "", 20*time.Second)
		require.ErrorIs(t, err, lock.ErrUnknown)
		drop.Off()
		time.Sleep(time.Second)
		require.Empty(t, value(w), "the caller never learns this token")
		testenv.Settle(t, l)

		lk := testenv.Acquire(t, w.Direct(t), "n")
		result := startClaim(t.Context(), l, "mine")
		w.Proxy.On(acquiresOf("mine"), redistest.ReplyError("NOPERM No permissions to access a key"))
		released := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		require.ErrorContains(t, (<-result).err, "NOPERM")
		testenv.Settle(t, l)
		require.Empty(t, value(w), "the token that waited")
		require.Less(t, time.Since(released), 2*time.Second)
	})
}

func TestClaimRollbackEndsLongBeforeTTL(t *testing.T) {
	type call func(*lock.Locker, context.Context, string, string, time.Duration) (lock.Claim, error)
	for name, claim := range map[string]call{"TryClaim": (*lock.Locker).TryClaim, "Claim": (*lock.Locker).Claim} {
		for _, ttl := range []time.Duration{time.Minute, time.Hour} {
			t.Run(name+"/"+ttl.String(), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					l := w.Locker(t, lock.WithMaxWait(3*time.Second))
					testenv.Must(w.Direct(t).Claim(t.Context(), "n", "theirs", time.Hour))
					w.Proxy.On(testenv.SetNX, redistest.DropReply()).Times(1)
					_, err := claim(l, t.Context(), "n", "", ttl)
					require.ErrorIs(t, err, lock.ErrHeld)
					returned := time.Now()
					require.NoError(t, l.Wait(t.Context()))
					require.GreaterOrEqual(t, w.Elapsed(), testenv.TTL-100*time.Millisecond)
					require.LessOrEqual(t, time.Since(returned), testenv.TTL+100*time.Millisecond)
				})
			})
		}
	}
}

// If each caller needed an entry of its own, a Locker whose callers time out would never reach the front.
func TestClaimInheritsQueueEntryDespiteOtherTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		holder, l := testenv.Acquire(t, w.Direct(t), "n"), w.Locker(t)
		claim := func(l *lock.Locker, ttl time.Duration) <-chan error {
			result := make(chan error, 1)
			go func() {
				c, err := l.Claim(t.Context(), "n", "", ttl)
				if err == nil {
					err = l.ReleaseClaim(t.Context(), "n", c.Token)
				}
				result <- err
			}()
			synctest.Wait()
			return result
		}
		first, second := claim(l.With(lock.WithMaxWait(time.Second)), 30*time.Second), claim(l, time.Minute)
		rival := testenv.Wait(t, w.Direct(t), "n")
		require.ErrorIs(t, <-first, lock.ErrHeld)
		synctest.Wait()

		testenv.Release(t, holder)
		next := rival.Lock(t)
		synctest.Wait()
		served := len(second) == 1
		testenv.Release(t, next)
		require.NoError(t, <-second)
		require.True(t, served, "the rival has overtaken the second claim")
	})
}

func TestExtendClaimOfAnotherTypeIsLost(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.HSet("lock:n", "field", "value")
		_, err := w.Locker(t).ExtendClaim(t.Context(), "n", "mine", time.Hour)
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

func TestExtendClaimPropagatesHookPanic(t *testing.T) {
	for _, script := range []string{"acquire", "renew"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Hooked(t, testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if testenv.IsScript(script, cmd.Args()) {
					panic("hook")
				}
				return send()
			}))
			require.PanicsWithValue(t, "hook", func() { _, _ = l.ExtendClaim(t.Context(), "n", "mine", time.Hour) })
		})
	}
}

func TestClaimOnSemaphoreTakesOnePermitPerToken(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		two := func() *lock.Locker { return semaphore.New(w.Proxy.Client(t), 2) }
		holder, first, second, token := two(), two(), two(), uuid.New().String()
		permits := lock.Locks{testenv.Acquire(t, holder, "n"), testenv.Acquire(t, holder, "n")}
		results := []<-chan claimResult{startClaim(t.Context(), first, token), startClaim(t.Context(), second, token)}
		for i, result := range results {
			testenv.Release(t, permits[i])
			require.NoError(t, (<-result).err)
		}
		testenv.Settle(t, first)
		testenv.Settle(t, second)
		require.Less(t, w.Elapsed(), testenv.TTL/2)
		lk, err := holder.TryAcquire(t.Context(), "n")
		require.NoError(t, err, "the second permit is free")
		testenv.Release(t, lk)
		testenv.Settle(t, holder)
	})
}

func TestReleaseClaimReportsDeleteThatMayStillArrive(t *testing.T) {
	for name, fault := range map[string]redistest.Action{
		"lost reply": redistest.DropReply(), "delayed request": redistest.DelayRequest(5 * time.Second),
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				warm(t, l)
				testenv.Must(l.Claim(t.Context(), "n", "mine", time.Hour))
				w.Proxy.On(deletesOf("mine"), fault).Times(1)
				err := l.ReleaseClaim(t.Context(), "n", "mine")
				require.ErrorIs(t, err, lock.ErrUnknown)
				require.NotErrorIs(t, err, lock.ErrLost)
				require.Empty(t, value(w), "the retry frees the lock")
				time.Sleep(time.Minute)
			})
		})
	}
}

func TestReleaseClaimStopsWhenItReturns(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Must(l.Claim(t.Context(), "n", "mine", time.Hour))
		busy := w.Proxy.On(deletesOf("mine"), redistest.ReplyError("LOADING Redis is loading the dataset in memory"))
		err := l.ReleaseClaim(t.Context(), "n", "mine")
		require.ErrorContains(t, err, "LOADING")
		require.NotErrorIs(t, err, lock.ErrUnknown)
		busy.Off()
		time.Sleep(time.Minute)
		require.Equal(t, "mine", value(w))

		ended, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, l.ReleaseClaim(ended, "n", "mine"), "a deferred release has a second of its own")
	})
}

func TestClaimCanBeInspectedAndBroken(t *testing.T) {
	for _, token := range []string{"", "mine", uuid.New().String(), "job:42", "é\xff"} {
		for _, owner := range []string{"", "me 1"} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l, admin, ctx := w.Locker(t, lock.WithOwner(owner)), w.Direct(t), t.Context()
				c := testenv.Must(l.Claim(ctx, "n", token, time.Hour))
				info := testenv.Must(admin.Inspect(ctx, "n"))
				require.True(t, info.Held)
				require.Equal(t, owner, info.Owner)
				_, err := admin.TryClaim(ctx, "n", "other", time.Hour)
				require.ErrorIs(t, err, lock.ErrHeld)
				require.ErrorContains(t, err, owner)

				require.NoError(t, admin.Break(ctx, "n", "stuck"))
				_, err = l.ExtendClaim(ctx, "n", c.Token, 2*time.Hour)
				require.ErrorIs(t, err, lock.ErrBroken)
				require.ErrorContains(t, err, "stuck")
				before, tries := w.Commands(), w.Proxy.Count(acquiresOf(c.Token))
				_, err = l.With(lock.WithMaxWait(time.Second)).Claim(ctx, "n", c.Token, 2*time.Hour)
				require.ErrorIs(t, err, lock.ErrHeld)
				require.Equal(t, tries+1, w.Proxy.Count(acquiresOf(c.Token)), "it waits like any other token")
				require.Less(t, w.Commands()-before, 30)
				require.Less(t, w.Mini.TTL("lock:n"), time.Hour+time.Second)
				testenv.Settle(t, l)

				require.NoError(t, l.ReleaseClaim(ctx, "n", c.Token))
				require.Empty(t, value(w))
			})
		}
	}
}

// After a failover the key may be that of a claim which was released on the old
// primary, while the next holder is still at work.
func TestExtendClaimIsRefusedInGracePeriod(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		replication := w.Replicate(t)
		l := w.Locker(t, lock.WithGracePeriod(time.Minute))
		testenv.Must(l.Claim(t.Context(), "n", "mine", time.Minute))
		require.Equal(t, time.Minute, w.Elapsed().Truncate(time.Second), "Claim waits out the first period")
		replication.ID.Add(1)
		for _, lost := range []bool{false, true} {
			if lost {
				w.Mini.Del("lock:n")
			}
			_, err := l.ExtendClaim(t.Context(), "n", "mine", time.Minute)
			require.ErrorIs(t, err, lock.ErrGracePeriod)
			_, err = l.TryClaim(t.Context(), "n", "mine", time.Minute)
			require.ErrorIs(t, err, lock.ErrGracePeriod)
		}
		require.Empty(t, value(w))
	})
}

func TestTryClaimReportsGracePeriodToObserver(t *testing.T) {
	for _, token := range []string{"", "mine"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			var kinds []lock.EventKind
			l := w.Locker(t, lock.WithGracePeriod(time.Minute),
				lock.WithObserver(func(e lock.Event) { kinds = append(kinds, e.Kind) }))
			_, err := l.TryClaim(t.Context(), "n", token, time.Minute)
			require.ErrorIs(t, err, lock.ErrGracePeriod)
			testenv.Settle(t, l)
			require.Equal(t, []lock.EventKind{lock.GracePeriod, lock.Refused}, kinds)
		})
	}
}

// durableOnly is a Store wrapper that does not forward driver.Mover.
type durableOnly struct {
	driver.Store
	driver.Durable
}

// Such a Store could only renew, which does not check the epoch.
func TestExtendClaimWithGracePeriodNeedsMover(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "mine"))
		store := lock.NewStore(w.Client)
		l := lock.NewWithStore(&durableOnly{store, store.(driver.Durable)})
		_, err := l.With(lock.WithGracePeriod(time.Minute)).ExtendClaim(t.Context(), "n", "mine", time.Minute)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		_, err = l.ExtendClaim(t.Context(), "n", "mine", time.Minute)
		require.NoError(t, err)
	})
}

func TestClaimWithExclusiveRefusesSemaphore(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, token := range []string{"", uuid.New().String()} {
			_, err := semaphore.New(w.Client, 2, lock.WithExclusive()).Claim(t.Context(), "n", token, time.Minute)
			require.ErrorIs(t, err, semaphore.ErrPlaces)
		}
	})
}

// These tests show the rare cases that the comments of the claim methods describe.

func TestClaimReportsRaisedFence(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t, lock.WithFencing())
		require.EqualValues(t, 1, testenv.Must(l.Claim(ctx, "n", "mine", time.Minute)).Fence)
		require.NoError(t, l.RaiseFence(ctx, "n", 100))

		require.EqualValues(t, 100, testenv.Must(l.ExtendClaim(ctx, "n", "mine", time.Minute)).Fence)
		require.EqualValues(t, 100, testenv.Must(l.Claim(ctx, "n", "mine", time.Minute)).Fence)

		require.NoError(t, l.ReleaseClaim(ctx, "n", "mine"))
		require.EqualValues(t, 101, testenv.Must(l.Claim(ctx, "n", "next", time.Minute)).Fence)
	})
}

func TestExtendClaimGivesTTLToKeyWithoutExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "theirs"))
		testenv.Must(w.Locker(t).ExtendClaim(t.Context(), "n", "theirs", time.Minute))
		require.Equal(t, time.Minute, w.Mini.TTL("lock:n"))
	})
}

func TestExtendClaimNeedsTTLAboveRoundTrip(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		testenv.Must(l.Claim(ctx, "n", "mine", time.Minute))
		w.Proxy.Latency(20 * time.Millisecond)

		_, err := l.ExtendClaim(ctx, "n", "mine", 10*time.Millisecond)
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.Greater(t, w.Mini.TTL("lock:n"), 50*time.Second, "the previous deadline stands")

		_, err = l.ExtendClaim(ctx, "n", "mine", time.Second)
		require.NoError(t, err)
	})
}

func TestClaimLastsAtMostTenYears(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const tenYears = 3650 * 24 * time.Hour
		ctx, l := t.Context(), w.Locker(t)
		_, err := l.Claim(ctx, "n", "mine", tenYears+time.Millisecond)
		require.ErrorContains(t, err, "is not between 10ms and 87600h")
		require.Zero(t, w.Commands())

		testenv.Must(l.Claim(ctx, "n", "mine", tenYears))
		_, err = l.ExtendClaim(ctx, "n", "mine", tenYears+time.Millisecond)
		require.ErrorContains(t, err, "is not between 10ms and 87600h")
	})
}
