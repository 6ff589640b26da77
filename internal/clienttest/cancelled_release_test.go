package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

type releaseFunc func(*lock.Locker, context.Context) error

// A holdFunc locks the name "n" for an hour, and returns the call that frees it.
type holdFunc func(*testing.T, *lock.Locker) releaseFunc

const myToken = "a-token-with-the-length-of-a-UUID-36" // as a semaphore needs

func holdClaim(t *testing.T, l *lock.Locker) releaseFunc {
	testenv.Must(l.Claim(t.Context(), "n", myToken, time.Hour))
	return func(l *lock.Locker, ctx context.Context) error { return l.ReleaseClaim(ctx, "n", myToken) }
}

func holdTicket(t *testing.T, l *lock.Locker) releaseFunc {
	ticket := testenv.Must(testenv.Acquire(t, l.With(lock.WithTTL(time.Hour)), "n").Handover(t.Context()))
	return func(l *lock.Locker, ctx context.Context) error { return l.ReleaseTicket(ctx, ticket) }
}

func holdBrokenTicket(t *testing.T, l *lock.Locker) releaseFunc {
	release := holdTicket(t, l)
	require.NoError(t, l.Break(t.Context(), "n", ""))
	return release
}

func forClaimsAndTickets(t *testing.T, f func(*testing.T, holdFunc)) {
	t.Run("claim", func(t *testing.T) { f(t, holdClaim) })
	t.Run("ticket", func(t *testing.T) { f(t, holdTicket) })
	t.Run("broken ticket", func(t *testing.T) { f(t, holdBrokenTicket) })
}

// inEachRoundTrip runs f with a time in each of a call's first round trips, which
// include the handshake and the loading of scripts. A cancelled command still gets
// its reply on the faster link, but not on the slower one.
func inEachRoundTrip(t *testing.T, f func(t *testing.T, w *testenv.World, at time.Duration)) {
	for _, roundTrip := range []time.Duration{2 * time.Millisecond, 60 * time.Millisecond} {
		for at := roundTrip / 4; at < 9*roundTrip; at += roundTrip {
			t.Run(at.String(), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					w.Proxy.Latency(roundTrip)
					f(t, w, at)
				})
			})
		}
	}
}

func TestCancelledReleaseFreesName(t *testing.T) {
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		inEachRoundTrip(t, func(t *testing.T, w *testenv.World, at time.Duration) {
			release, l := hold(t, w.Direct(t)), w.Locker(t)
			require.NoError(t, release(l, testenv.CancelAfter(t, at, nil)))
			require.False(t, w.Mini.Exists("lock:n"))
		})
	})
}

func TestCancelledReleaseFreesNameOnRealServer(t *testing.T) {
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		server := redistest.Start(t, redistest.Redis7)
		direct := server.Client(t)
		release := hold(t, lock.New(direct))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		l := lock.New(server.Client(t, func(o *redis.Options) {
			o.ContextTimeoutEnabled = true
			o.OnConnect = func(setup context.Context, conn *redis.Conn) error {
				cancel()
				return conn.Ping(setup).Err() // a round trip in which the command could be withdrawn
			}
		}))
		require.NoError(t, release(l, ctx))
		require.Error(t, ctx.Err())
		require.Zero(t, testenv.Must(direct.Exists(t.Context(), "lock:n").Result()))
	})
}

func TestCancelledReleaseWorksIfContextHasAlreadyEnded(t *testing.T) {
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			for _, timeout := range []time.Duration{0, time.Hour} {
				release, l := hold(t, w.Direct(t)), w.Locker(t)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				cancel()
				require.NoError(t, release(l, ctx))
				require.False(t, w.Mini.Exists("lock:n"))
				require.ErrorIs(t, release(l, ctx), lock.ErrLost)
			}
		})
	})
}

// The connection's handshake ends just before or after the call has used up its time.
func TestCancelledReleaseTriesForAboutSecond(t *testing.T) {
	const ms = time.Millisecond
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		for connected, freed := range map[time.Duration]bool{940 * ms: true, 960 * ms: false} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				release := hold(t, w.Direct(t))
				time.AfterFunc(connected, w.Proxy.On(redistest.Cmd("HELLO"), redistest.HoldRequest()).Off)
				err := release(w.Locker(t), testenv.CancelAfter(t, 500*ms, nil))
				time.Sleep(time.Second)
				require.Equal(t, freed, err == nil, "the call returned %v", err)
				require.Equal(t, !freed, w.Mini.Exists("lock:n"))
			})
		}
	})
}

func TestCancelledReleaseKeepsTimeLimits(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct{ cancel, deadline, limit time.Duration }{
		"early cancellation":          {2 * ms, time.Hour, 1002 * ms},
		"late cancellation":           {500 * ms, time.Hour, 1500 * ms},
		"deadline":                    {time.Hour, 300 * ms, 320 * ms},
		"deadline after cancellation": {2 * ms, 300 * ms, 320 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
				for _, idle := range []time.Duration{0, time.Second} { // the command runs inline, or on a worker
					testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
						l := w.Locker(t)
						release := hold(t, l)
						time.Sleep(idle)
						defer w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.HoldRequest()).Off()
						ctx, cancel := context.WithTimeout(testenv.CancelAfter(t, tc.cancel, nil), tc.deadline)
						defer cancel()
						start := time.Now()
						var err error
						contexttest.Call(ctx, t, func(ctx context.Context) { err = release(l, ctx) })
						require.LessOrEqual(t, time.Since(start), tc.limit)
						require.ErrorIs(t, err, lock.ErrUnknown)
						<-ctx.Done()
						require.ErrorIs(t, err, ctx.Err())
					})
				}
			})
		})
	}
}

// The first command gets a prompt reply, so the second could run inline.
func TestCancelledReleaseKeepsTimeLimitInLaterCommand(t *testing.T) {
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l, scripts := w.Locker(t), redistest.Cmd("EVAL", "EVALSHA")
			release := hold(t, l)
			require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
			w.Proxy.Latency(60 * time.Millisecond)
			defer w.Proxy.On(scripts, redistest.HoldRequest()).Skip(1).Off()
			start := time.Now()
			err := release(l, testenv.CancelAfter(t, time.Millisecond, nil))
			require.LessOrEqual(t, time.Since(start), time.Second)
			require.ErrorIs(t, err, context.Canceled)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
		})
	})
}

// A frameworkContext does not reveal where its Done channel comes from, so package
// context needs a goroutine to watch it.
type frameworkContext struct{ context.Context }

func (frameworkContext) Value(any) any { return nil }

// The store replies at once, so the call usually returns before another goroutine has started.
func TestReleaseLeavesNoReaderOfCallersContext(t *testing.T) {
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		synctest.Test(t, func(t *testing.T) {
			l := lock.NewWithStore(locktest.New(t))
			for range 50 {
				release := hold(t, l)
				contexttest.Call(frameworkContext{t.Context()}, t, func(ctx context.Context) {
					require.NoError(t, release(l, ctx))
				})
				testenv.Settle(t, l)
				synctest.Wait()
			}
		})
	})
}

func TestCancelledReleaseReportsCallersContext(t *testing.T) {
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			release, ctx := hold(t, w.Direct(t)), testenv.CancelAfter(t, time.Millisecond, nil)
			defer w.Proxy.On(redistest.Cmd("HELLO"), redistest.HoldRequest()).Off()
			for _, when := range []string{"cancelled during the call", "cancelled before the call"} {
				err := release(w.Locker(t), ctx)
				require.IsType(t, &lock.Error{}, err, when)
				require.ErrorIs(t, err, context.Canceled, when)
				require.NotErrorIs(t, err, context.DeadlineExceeded, when)
			}
		})
	})
}

func TestCancelledReleaseReportsCause(t *testing.T) {
	hungUp := errors.New("hung up")
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			release, l := hold(t, w.Direct(t)), w.Locker(t)
			defer w.Proxy.On(redistest.Cmd("HELLO"), redistest.HoldRequest()).Off()
			require.ErrorIs(t, release(l, testenv.CancelAfter(t, time.Millisecond, hungUp)), hungUp)
			err := release(l, testenv.CancelAfter(t, 2*time.Millisecond, nil))
			require.Equal(t, 1, strings.Count(err.Error(), context.Canceled.Error()), err)
		})
	})
}

// lateTimer is a context whose timer fires a moment after its deadline, as real timers do.
type lateTimer struct{ context.Context }

func (c lateTimer) Deadline() (time.Time, bool) {
	fires, ok := c.Context.Deadline()
	return fires.Add(-time.Millisecond), ok
}

func TestExpiredReleaseReportsCause(t *testing.T) {
	tooSlow := errors.New("too slow")
	forClaimsAndTickets(t, func(t *testing.T, hold holdFunc) {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			release := hold(t, w.Direct(t))
			defer w.Proxy.On(redistest.Cmd("HELLO"), redistest.HoldRequest()).Off()
			ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, tooSlow)
			defer cancel()
			err := release(w.Locker(t), lateTimer{ctx})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorIs(t, err, tooSlow)
		})
	})
}

func TestCancelledReleaseClaimReportsDeleteInDoubt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		release := holdClaim(t, w.Direct(t))
		defer w.Proxy.On(redistest.Arg(myToken), redistest.HoldRequest()).Times(1).Off()
		require.ErrorIs(t, release(w.Locker(t), testenv.CancelAfter(t, time.Millisecond, nil)), lock.ErrUnknown)
		require.Equal(t, 1, w.Proxy.Count(redistest.Arg(myToken)), "deletes")
		require.True(t, w.Mini.Exists("lock:n"))
	})
}

// Only a delete that may have taken effect is dangerous to repeat, and only a caller
// that hangs up during the call misses the error that says so.
func TestCancelledReleaseClaimRetries(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		fault  redistest.Action
		cancel time.Duration
		freed  bool
		err    error
	}{
		"refusal":                           {redistest.ReplyError(testenv.OutOfMemory), ms, true, nil},
		"reset":                             {redistest.Refuse(), ms, false, lock.ErrUnknown},
		"reset without a cancellation":      {redistest.Refuse(), time.Hour, true, lock.ErrUnknown},
		"reset, and cancelled at the start": {redistest.Refuse(), 0, true, lock.ErrUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				release, ctx := holdClaim(t, w.Direct(t)), testenv.CancelAfter(t, tc.cancel, nil)
				w.Proxy.Latency(10 * ms)
				w.Proxy.On(redistest.Arg(myToken), tc.fault).Times(1)
				synctest.Wait()
				require.ErrorIs(t, release(w.Locker(t), ctx), tc.err)
				require.Equal(t, !tc.freed, w.Mini.Exists("lock:n"))
			})
		})
	}
}

// A hangUp is the moment at which the caller cancels a release whose delete has taken effect.
type hangUp string

const (
	beforeReply hangUp = "before a late reply"
	beforeReset hangUp = "before a reset"
	duringRetry hangUp = "while the retry connects"
)

var hangUps = []hangUp{beforeReply, beforeReset, duringRetry}

// requireNewerClaimSurvives lets the token claim the name again before the release returns.
func requireNewerClaimSurvives(t *testing.T, proxy *redistest.Proxy, slow, direct *lock.Locker, when hangUp) {
	t.Helper()
	require.NoError(t, holdClaim(t, slow)(slow, t.Context())) // loads the scripts
	release := holdClaim(t, direct)
	stall := proxy.On(redistest.Arg(myToken), redistest.HoldReply()).Times(1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	released := make(chan error, 1)
	go func() { released <- release(slow, ctx) }()
	stall.Wait(t, 1)
	if when == duringRetry {
		stall = proxy.On(redistest.Cmd("HELLO"), redistest.HoldRequest())
		proxy.Cut()
		stall.Wait(t, 1)
	}
	release = holdClaim(t, direct)
	cancel()
	if when == beforeReset {
		proxy.Cut()
	} else {
		defer time.AfterFunc(100*time.Millisecond, stall.Release).Stop()
	}
	if err := <-released; err != nil || when != beforeReply {
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorIs(t, err, context.Canceled)
	}
	stall.Off()
	testenv.Settle(t, slow)
	require.NoError(t, release(direct, t.Context()), "the newer claim must survive a cancellation %s", when)
}

func TestCancelledReleaseClaimSparesNewerClaim(t *testing.T) {
	for kind, newLocker := range holderKinds {
		for _, when := range hangUps {
			t.Run(fmt.Sprintf("%s, %s", kind, when), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					slow := newLocker(&struct{ redis.UniversalClient }{w.Client}) // its commands run on workers
					if w.Inline {
						slow = newLocker(w.Client)
					}
					requireNewerClaimSurvives(t, w.Proxy, slow, newLocker(redistest.MiniClient(t, w.Mini)), when)
				})
			})
		}
	}
}

func TestCancelledReleaseClaimSparesNewerClaimOnRealServer(t *testing.T) {
	for kind, newLocker := range holderKinds {
		t.Run(kind, func(t *testing.T) {
			server := redistest.Start(t, redistest.Redis7)
			proxy := redistest.ProxyTo(t, server.Addr())
			rdb := redis.NewClient(&redis.Options{Addr: proxy.Listen(t)})
			defer rdb.Close()
			for _, when := range hangUps {
				slow := newLocker(&struct{ redis.UniversalClient }{rdb}) // its commands run on workers
				requireNewerClaimSurvives(t, proxy, slow, newLocker(server.Client(t)), when)
			}
		})
	}
}

func TestCancelledClaimIsRolledBack(t *testing.T) {
	for _, token := range []string{"", "mine"} {
		for _, waits := range []bool{false, true} {
			inEachRoundTrip(t, func(t *testing.T, w *testenv.World, at time.Duration) {
				if waits {
					lk := testenv.Acquire(t, w.Direct(t), "n")
					time.AfterFunc(3*time.Second, func() { testenv.Release(t, lk) })
					at += 3 * time.Second
				}
				_, err := w.Locker(t).Claim(testenv.CancelAfter(t, at, nil), "n", token, time.Hour)
				time.Sleep(time.Second)
				if token != "" && errors.Is(err, lock.ErrUnknown) { // only the caller may delete its token
					_ = w.Direct(t).ReleaseClaim(t.Context(), "n", token)
				}
				require.Equal(t, err == nil, w.Mini.Exists("lock:n"), "Claim returned %v", err)
			})
		}
	}
}
