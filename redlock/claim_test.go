package redlock_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestClaimSurvivesFailedNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t, lock.WithFencing())
		w.proxies[0].RefuseAll()
		c := testenv.Must(l.Claim(t.Context(), "n", "", time.Minute))
		extended := testenv.Must(l.ExtendClaim(t.Context(), "n", c.Token, time.Hour))
		require.Greater(t, extended.Fence, c.Fence)
		w.proxies[0].Heal()
		time.Sleep(30 * time.Minute)
		other := w.direct(t, lock.WithFencing())
		_, err := other.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NoError(t, other.ReleaseClaim(t.Context(), "n", c.Token))
		lk := testenv.Acquire(t, other, "n")
		require.Greater(t, lk.Fence(), extended.Fence)
		testenv.Release(t, lk)
	})
}

// The claim wins two nodes, and one of them fails before the extension. Only a new vote can succeed.
func TestClaimVotesAgainIfNodeFailsBeforeExtension(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.setToken(t, "", 0)
		time.AfterFunc(50*time.Millisecond, w.minis[0].FlushAll)
		failing := w.proxies[1].On(testenv.Renewals, redistest.Refuse())
		go func() {
			<-failing.Hit(1)
			w.proxies[1].RefuseAll()
			w.proxies[1].Cut()
		}()
		began := time.Now()
		testenv.Must(w.locker(t).Claim(t.Context(), "n", "", time.Hour))
		require.Less(t, time.Since(began), 2*time.Second)
		require.Positive(t, failing.Hits())
	})
}

// Another library may reuse its token, so only a UUID is deleted in the background.
func TestReleaseClaimRetriesFailedNodeOnlyForUUID(t *testing.T) {
	for token, left := range map[string]int{uuid.New().String(): 0, "theirs": 1} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for _, m := range w.minis {
				require.NoError(t, m.Set("lock:n", token))
			}
			l := w.locker(t)
			refusal := w.proxies[0].On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(oom))
			require.NoError(t, l.ReleaseClaim(t.Context(), "n", token))
			synctest.Wait()
			refusal.Off()
			settle(t, l)
			require.Equal(t, left, w.nodesHolding("n"))
		})
	}
}

// A renewal would restore the token on a minority, and delete what remains of a
// lost lock.
func TestExtendClaimChangesNoOtherKey(t *testing.T) {
	for _, nodes := range [][]int{{0}, {0, 1}} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			l, token := w.locker(t), w.setToken(t, "", nodes...)
			_, err := l.ExtendClaim(t.Context(), "n", token, time.Hour)
			if len(nodes) == 1 {
				require.ErrorIs(t, err, lock.ErrLost)
			} else {
				require.NoError(t, err)
			}
			settle(t, l)
			require.Equal(t, len(nodes), w.nodesHolding("n"))
		})
	}
}

func TestClaimsLeaveNoWorkBeyondLockerTTL(t *testing.T) {
	const ttl = 3 * time.Second
	for _, held := range []bool{false, true} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			l := w.locker(t, lock.WithTTL(ttl))
			testenv.Release(t, testenv.Acquire(t, l, "n"))
			if held {
				w.setToken(t, "", 0, 1, 2)
			}
			w.proxies[0].Silence()
			for range 20 {
				claim, err := l.TryClaim(t.Context(), "n", "", time.Hour)
				if held {
					require.ErrorIs(t, err, lock.ErrHeld)
				} else {
					require.NoError(t, err)
					require.NoError(t, l.ReleaseClaim(t.Context(), "n", claim.Token))
				}
			}
			last := time.Now()
			time.Sleep(2 * time.Second)
			w.proxies[0].Heal()
			require.NoError(t, l.Wait(t.Context()))
			require.LessOrEqual(t, time.Since(last), ttl+time.Second, "a command may be in flight")
			require.Equal(t, held, w.nodesHolding("n") > 0)
		})
	}
}

func TestClaimHasItsTTLOnEveryNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.proxies[2].Latency(20 * time.Millisecond)
		l := w.locker(t)
		testenv.Must(l.TryClaim(t.Context(), "n", "", time.Hour))
		time.Sleep(time.Minute)
		require.Equal(t, 3, w.nodesHolding("n"))
	})
}

func TestLongClaimReachesFarNodeBeforeItReturns(t *testing.T) {
	for _, used := range []bool{false, true} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			w.proxies[2].Latency(40 * time.Millisecond)
			l := w.locker(t)
			if used {
				testenv.Release(t, testenv.Acquire(t, l, "n"))
				settle(t, l)
			}
			claim := testenv.Must(l.Claim(t.Context(), "n", "", time.Hour))
			synctest.Wait()
			// The process exits. Only what it has already written still arrives.
			exit := w.proxies[2].On(redistest.Any(), redistest.Refuse())
			defer exit.Off()
			time.Sleep(time.Minute)
			w.minis[0].FlushAll()
			_, err := w.direct(t).ExtendClaim(t.Context(), "n", claim.Token, time.Hour)
			require.NoError(t, err)
		})
	}
}

func TestLongClaimWaitsBrieflyForFrozenNode(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		latency, ttl, deadline, want time.Duration // no latency means a new Locker
	}{
		"near node":      {ms, time.Hour, time.Minute, 50 * ms},
		"far node":       {20 * ms, time.Hour, time.Minute, 160 * ms},
		"new Locker":     {0, time.Hour, time.Minute, 247 * ms}, // a quarter of the lease
		"short deadline": {0, time.Hour, 60 * ms, 30 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				l := w.locker(t, lock.WithTTL(time.Second))
				w.proxies[2].Latency(c.latency)
				for i := 0; c.latency > 0 && i < 20; i++ {
					testenv.Release(t, testenv.Acquire(t, l, "n"))
					settle(t, l)
				}
				w.proxies[2].Silence()
				defer w.proxies[2].Heal()
				for i, want := range []time.Duration{c.want, 0} { // the second knows of the failure
					ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
					start := time.Now()
					testenv.Must(l.Claim(ctx, strconv.Itoa(i), "", c.ttl))
					cancel()
					require.InDelta(t, want, time.Since(start), float64(2*ms))
					time.Sleep(time.Second)
				}
			})
		})
	}
}

// If the process crashed during the wait, nobody could release the claim.
func TestLongClaimKeepsLockerTTLWhileItWaitsForNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.proxies[2].Silence()
		defer w.proxies[2].Heal()
		during := make(chan time.Duration, 1)
		time.AfterFunc(100*time.Millisecond, func() { during <- w.minis[0].TTL("lock:n") })
		testenv.Must(w.locker(t).TryClaim(t.Context(), "n", "", time.Hour))
		require.InDelta(t, testenv.TTL, <-during, float64(time.Second))
	})
}

func TestExpiringClaimsTakeTurns(t *testing.T) {
	for _, ttl := range []time.Duration{100 * time.Millisecond, 1700 * time.Millisecond} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for _, p := range w.proxies {
				p.Latency(2 * time.Millisecond)
			}
			testenv.RequireClaimsTakeTurns(t, []*lock.Locker{w.locker(t), w.direct(t), w.direct(t)}, ttl)
		})
	}
}

// The waiters leave the queue, because the holder's release would not serve it.
func TestWaitersReturnToQueueAfterHolderThatIgnoresIt(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.setToken(t, "", 1, 2)
		w.minis[1].SetTTL("lock:n", 300*time.Millisecond)
		w.minis[2].SetTTL("lock:n", 300*time.Millisecond)
		for _, p := range w.proxies {
			p.Latency(2 * time.Millisecond)
		}
		testenv.RequireClaimsTakeTurns(t, []*lock.Locker{w.locker(t), w.direct(t), w.direct(t)}, 100*time.Millisecond)
	})
}

// The vote expires on two nodes, and another holder comes and goes, before the
// delayed commands give the claim a quorum again.
func TestClaimExtendedTooLateReturnsNoStaleFence(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l, other := w.locker(t, lock.WithFencing(), lock.WithTTL(time.Second/2)), w.direct(t, lock.WithFencing())
		first := testenv.Must(l.TryClaim(t.Context(), "n", "", time.Hour)) // loads the scripts
		time.Sleep(time.Second)
		require.NoError(t, l.ReleaseClaim(t.Context(), "n", first.Token))
		time.Sleep(2 * time.Second)
		w.proxies[1].On(redistest.Arg("3600000"), redistest.DelayRequest(750*time.Millisecond))
		w.proxies[2].On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DelayRequest(750*time.Millisecond))
		result := make(chan error)
		go func() {
			_, err := l.TryClaim(t.Context(), "n", "", time.Hour)
			result <- err
		}()
		time.Sleep(550 * time.Millisecond)
		testenv.Release(t, testenv.Must(other.TryAcquire(t.Context(), "n")))
		err := <-result
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "lost before it could be extended", "the commands must not time out")
		time.Sleep(10 * time.Second)
	})
}

// A vote outlives its caller, but nothing repeats one that every node has refused.
func TestCancelledReleaseClaimFreesAllNodes(t *testing.T) {
	for _, outage := range []time.Duration{0, 100 * time.Millisecond} {
		for at := time.Millisecond / 2; at < 100*time.Millisecond; at = at * 3 / 2 {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				token, l := w.setToken(t, "", 0, 1, 2), w.locker(t)
				for _, p := range w.proxies {
					p.Latency(2 * time.Millisecond)
					time.AfterFunc(outage, p.On(redistest.Arg(token), redistest.ReplyError(oom)).Off)
				}
				err := l.ReleaseClaim(testenv.CancelAfter(t, at, nil), "n", token)
				settle(t, l)
				require.Zero(t, w.nodesHolding("n"), "cancelled after %v, in an outage of %v", at, outage)
				if err != nil {
					require.ErrorIs(t, err, lock.ErrUnknown)
				}
			})
		}
	}
}

func TestCancelledClaimIsRolledBackOnAllNodes(t *testing.T) {
	for at := time.Millisecond / 2; at < 16*time.Millisecond; at += 2 * time.Millisecond {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for _, p := range w.proxies {
				p.Latency(2 * time.Millisecond)
			}
			_, err := w.locker(t).Claim(testenv.CancelAfter(t, at, nil), "n", "", time.Hour)
			time.Sleep(time.Second)
			require.Equal(t, err == nil, w.nodesHolding("n") > 0, "cancelled after %v: %v", at, err)
		})
	}
}
