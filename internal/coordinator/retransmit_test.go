package coordinator_test

// TCP can deliver a command long after its retry, even for a socket that the client has closed.
// These tests cover the two commands of a long claim, which limit the effect of that.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

const longClaim = 10 * time.Minute

var (
	extensions   = redistest.All(testenv.Runs("acquire"), redistest.Arg("-"))
	stillLoading = redistest.ReplyError("LOADING Redis is loading the dataset in memory")
)

// A claimCall claims "n" on l, which connects through the world's proxy.
type claimCall func(ctx context.Context, l *lock.Locker, ttl time.Duration) (lock.Claim, error)

// onEachClaim runs f for Claim and TryClaim, with both kinds of token, on each store.
func onEachClaim(t *testing.T, f func(t *testing.T, w *testenv.World, l, other *lock.Locker, claim claimCall)) {
	t.Helper()
	for call, method := range map[string]func(
		*lock.Locker, context.Context, string, string, time.Duration,
	) (lock.Claim, error){"Claim": (*lock.Locker).Claim, "TryClaim": (*lock.Locker).TryClaim} {
		for kind, token := range map[string]string{"random": "", "own": uuid.New().String()} {
			t.Run(call+"/"+kind, func(t *testing.T) {
				onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
					l := newLocker(w.Client)
					testenv.Must(l.Claim(t.Context(), "warm", "", longClaim)) // loads the scripts
					claim := func(ctx context.Context, l *lock.Locker, ttl time.Duration) (lock.Claim, error) {
						return method(l, ctx, "n", token, ttl)
					}
					f(t, w, l, newLocker(redistest.MiniClient(t, w.Mini)), claim)
				})
			})
		}
	}
}

// lockedFor returns how long "n" stays locked.
func lockedFor(t *testing.T, l *lock.Locker) time.Duration {
	return testenv.Must(l.Inspect(t.Context(), "n")).Remaining
}

func TestLateAcquireOfLongClaimLocksForLockerTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{
		time.Minute: time.Minute, time.Minute + time.Millisecond: testenv.TTL, longClaim: testenv.TTL,
	} {
		onEachClaim(t, func(t *testing.T, w *testenv.World, l, other *lock.Locker, claim claimCall) {
			late := w.Proxy.On(redistest.Any(), redistest.HoldRequest()).Times(1)
			c := testenv.Must(claim(t.Context(), l, ttl))
			require.Equal(t, ttl, lockedFor(t, other))
			require.NoError(t, l.ReleaseClaim(t.Context(), "n", c.Token))
			testenv.Settle(t, l)
			late.Release()
			synctest.Wait()
			require.Equal(t, want, lockedFor(t, other))
		})
	}
}

func TestLateExtensionTakesNoFreeKey(t *testing.T) {
	onEachClaim(t, func(t *testing.T, w *testenv.World, l, other *lock.Locker, claim claimCall) {
		late := w.Proxy.On(extensions, redistest.HoldRequest()).Times(1)
		before := w.Proxy.Count(extensions)
		c := testenv.Must(claim(t.Context(), l, longClaim))
		require.Equal(t, before+2, w.Proxy.Count(extensions))
		require.Equal(t, longClaim, lockedFor(t, other))
		require.Equal(t, longClaim-testenv.Drift(longClaim), time.Until(c.Deadline))
		require.NoError(t, l.ReleaseClaim(t.Context(), "n", c.Token))
		late.Release()
		synctest.Wait()
		require.Zero(t, lockedFor(t, other))
	})
}

func TestClaimThatCannotBeExtendedKeepsNameForLockerTTLAtMost(t *testing.T) {
	onEachClaim(t, func(t *testing.T, w *testenv.World, l, other *lock.Locker, claim claimCall) {
		defer w.Proxy.On(redistest.Any(), stillLoading).Skip(1).Off() // the rollback fails too
		_, err := claim(timeout(t, 3*time.Second), l, longClaim)
		require.ErrorContains(t, err, "LOADING")
		require.Equal(t, w.Start.Add(testenv.TTL), time.Now().Add(lockedFor(t, other)).Round(time.Second))
	})
}

// Nothing deletes a caller's token, so the error must say that it may hold the name.
func TestOwnTokenThatCannotBeExtendedIsReportedAsUnknown(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		w.Proxy.On(extensions, stillLoading)
		_, err := l.TryClaim(t.Context(), "n", "mine", longClaim)
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NoError(t, l.ReleaseClaim(t.Context(), "n", "mine"))
	})
}

func TestClaimWithTimeToRetrySurvivesOutageBeforeExtension(t *testing.T) {
	for _, outage := range []time.Duration{testenv.TTL / 2, 2 * testenv.TTL} {
		onEachClaim(t, func(t *testing.T, w *testenv.World, l, other *lock.Locker, claim claimCall) {
			time.AfterFunc(outage, w.Proxy.On(redistest.Any(), stillLoading).Skip(1).Off)
			testenv.Must(claim(t.Context(), l.With(lock.WithRetryWindow(time.Minute)), longClaim))
			require.Less(t, w.Elapsed(), outage+3*time.Second) // a waiting call first rolls its key back
			require.Equal(t, longClaim, lockedFor(t, other))
		})
	}
}

// The key has the claim's TTL, and outlasts the outage. It must not pass for another holder's.
func TestRetryWindowOutlastsFirstKeyOfExtensionInDoubt(t *testing.T) {
	for _, token := range []string{"", "mine"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithRetryWindow(time.Minute))
			testenv.Must(l.Claim(t.Context(), "warm", "", longClaim))
			extension := w.Proxy.On(extensions, redistest.SwallowReply()).Times(1)
			go func() {
				<-extension.Hit(1)
				time.AfterFunc(12*time.Second, w.Proxy.On(redistest.Any(), stillLoading).Off)
			}()
			testenv.Must(l.TryClaim(t.Context(), "n", token, longClaim))
			require.Equal(t, longClaim, w.Mini.TTL("lock:n"))
		})
	}
}

func TestOwnTokenDoesNotWaitForItsOwnPermit(t *testing.T) {
	const permits, outage = 20, time.Second
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := semaphore.New(w.Client, permits)
		defer testenv.Settle(t, l)
		for range permits - 1 {
			testenv.Must(l.Claim(t.Context(), "n", "", longClaim))
		}
		time.AfterFunc(outage, w.Proxy.On(redistest.Any(), stillLoading).Skip(1).Off)
		testenv.Must(l.Claim(t.Context(), "n", uuid.New().String(), longClaim))
		require.Less(t, w.Elapsed(), outage+500*ms)
	})
}

// The replica fails between the two commands, and the deadline interrupts a later one.
func TestLongClaimReportsMissingReplica(t *testing.T) {
	for _, token := range []string{"", "mine"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			replication, l := w.Replicate(t), w.Locker(t, lock.WithReplicas(1))
			testenv.Must(l.Claim(t.Context(), "warm", "", longClaim))
			extension := w.Proxy.On(extensions, redistest.DelayRequest(900*ms))
			go func() {
				<-extension.Hit(1)
				replication.Replicas.Store(0)
			}()
			_, err := l.Claim(timeout(t, 4*time.Second), "n", token, longClaim)
			require.ErrorIs(t, err, lock.ErrNotReplicated)
		})
	}
}

// Redis refuses the extension and loses the first key, and another holder comes and goes. The claim
// then gets the key by a transfer whose reply is lost, while the first key would still be valid.
func TestClaimForgetsFenceOfFirstKeyWhenItWaits(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t, lock.WithFencing()), w.Direct(t, lock.WithFencing())
		testenv.Must(l.Claim(t.Context(), "warm", "", longClaim))
		w.Proxy.On(extensions, redistest.ReplyError("NOREPLICAS Not enough good replicas to write.")).Times(1)
		wait := w.Proxy.On(testenv.SetNX, redistest.HoldRequest()).Times(1)
		result := make(chan lock.Claim)
		go func() { result <- testenv.Must(l.Claim(t.Context(), "n", "mine", longClaim)) }()
		<-wait.Hit(1)
		w.Mini.Del("lock:n")
		between := testenv.Acquire(t, other, "n")
		testenv.Release(t, between)
		transfer := w.Proxy.On(redistest.Arg("mine"), redistest.DropReply()).Times(1)
		wait.Release()
		require.Greater(t, (<-result).Fence, between.Fence())
		require.Equal(t, 1, transfer.Hits())
	})
}

// With a TTL of a second, the first key has expired by the time that the reply is overdue.
func TestLongClaimAcquiresAgainIfFirstKeyIsGone(t *testing.T) {
	onEachClaim(t, func(t *testing.T, w *testenv.World, l, other *lock.Locker, claim claimCall) {
		w.Proxy.On(extensions, redistest.HoldRequest()).Times(1)
		testenv.Must(claim(t.Context(), l.With(lock.WithTTL(time.Second)), longClaim))
		require.Equal(t, longClaim, lockedFor(t, other))
	})
}

// Redis restarts between the two commands, from a snapshot that has an earlier claim of the token.
func TestExtensionDoesNotReviveClaimFromSnapshot(t *testing.T) {
	const ttl = 500 * ms
	for delay, want := range map[time.Duration]error{ttl - 50*ms: nil, ttl + 50*ms: lock.ErrGracePeriod} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithTTL(ttl), lock.WithFencing())
			earlier := testenv.Must(l.TryClaim(t.Context(), "n", "mine", longClaim))
			snapshot := map[string]string{}
			for _, key := range w.Mini.Keys() {
				snapshot[key] = testenv.Must(w.Mini.Get(key))
			}
			require.NoError(t, l.ReleaseClaim(t.Context(), "n", "mine"))
			w.Proxy.On(extensions, redistest.DelayRequest(delay)).Times(1)
			time.AfterFunc(delay-ms, func() {
				for key, value := range snapshot {
					assert.NoError(t, w.Mini.Set(key, value))
				}
				w.Mini.SetTTL("lock:n", time.Minute)
				redistest.UptimeOf(w.Mini).Restart(redistest.LoadedSnapshot)
			})
			c, err := l.TryClaim(t.Context(), "n", "mine", longClaim)
			require.ErrorIs(t, err, want)
			if want == nil {
				require.Greater(t, c.Fence, earlier.Fence)
			}
		})
	}
}

// On a slow link, the lease of a grant from the queue can end before the extension's reply.
// The claim must not go to the back of the queue for that.
func TestGrantedClaimSurvivesSlowExtension(t *testing.T) {
	const roundTrip = 700 * ms
	for wait := time.Second; wait < 2*time.Second; wait += 100 * ms {
		onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
			l := newLocker(w.Client, lock.WithTTL(time.Second), lock.WithFencing())
			other := newLocker(redistest.MiniClient(t, w.Mini), lock.WithFencing())
			first := testenv.Must(other.Claim(t.Context(), "n", "", longClaim))
			result := make(chan lock.Claim)
			go func() { result <- testenv.Must(l.Claim(t.Context(), "n", "", longClaim)) }()
			time.Sleep(wait)
			w.Proxy.On(extensions, redistest.DelayReply(roundTrip))
			require.NoError(t, other.ReleaseClaim(t.Context(), "n", first.Token))
			require.Greater(t, (<-result).Fence, first.Fence)
			require.Zero(t, w.Proxy.Count(testenv.Runs("pass")))
			require.Equal(t, longClaim-roundTrip, lockedFor(t, other))
		})
	}
}

func TestGrantedClaimTakesOneCommand(t *testing.T) {
	for _, ttl := range []time.Duration{testenv.TTL, time.Minute, longClaim} {
		onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
			l, other := newLocker(w.Client), newLocker(redistest.MiniClient(t, w.Mini))
			first := testenv.Must(other.Claim(t.Context(), "n", "", longClaim))
			result := make(chan lock.Claim)
			go func() { result <- testenv.Must(l.Claim(t.Context(), "n", "", ttl)) }()
			time.Sleep(100 * ms)
			before := w.Commands()
			require.NoError(t, other.ReleaseClaim(t.Context(), "n", first.Token))
			require.Equal(t, ttl-testenv.Drift(ttl), time.Until((<-result).Deadline))
			require.Equal(t, before+1, w.Commands())
			require.Equal(t, ttl, lockedFor(t, other))
		})
	}
}

// The first attempt gets no reply, and a grace period then refuses the retries.
func TestShortFaultBeforeGracePeriodDoesNotDelayWait(t *testing.T) {
	const grace = 20 * time.Second
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Replicate(t)
		l := w.Locker(t, lock.WithGracePeriod(grace))
		require.NoError(t, l.Do(t.Context(), "first", workFor(0)))
		w.Mini.FlushAll()
		w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
		w.Start = time.Now()
		job := l.With(lock.WithRetryWindow(time.Minute), lock.WithMinHold(time.Hour))
		require.NoError(t, job.TryDo(t.Context(), "n", workFor(0)))
		done := time.Now()
		require.GreaterOrEqual(t, w.Elapsed(), grace)
		require.NoError(t, l.Wait(t.Context()))
		require.Zero(t, time.Since(done))
	})
}
