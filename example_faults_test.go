package lock_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

// These tests run the example of a token refresh under faults. A tenant whose token is unused
// never needs an operator, and a new token is stored through any pause that the TTL covers.

const (
	tokenKey      = "token:acme"
	tokenLifetime = 5 * time.Minute
	tokenPause    = time.Minute // the longest that the example's TTL covers

	// tokenSteps counts the steps of a refresh: before and after two reads, the exchange and the write.
	tokenSteps = 8
)

// An oauthProvider accepts each refresh token once. A second use revokes the grant.
type oauthProvider struct{ serial atomic.Int32 } // of the valid token

// issue returns a new token, and invalidates the previous one.
func (p *oauthProvider) issue(lifetime time.Duration) oauthToken {
	n := p.serial.Add(1)
	return oauthToken{fmt.Sprint("access-", n), fmt.Sprint("refresh-", n), time.Now().Add(lifetime)}
}

func (p *oauthProvider) exchange(_ context.Context, refresh string) (oauthToken, error) {
	valid, next := fmt.Sprint("refresh-", p.serial.Load()), p.issue(tokenLifetime)
	if time.Sleep(100 * time.Millisecond); refresh != valid {
		return oauthToken{}, errors.New("invalid_grant")
	}
	return next, nil
}

// A tokenTrial has a tenant whose token is due for a refresh, and a process that suffers a fault.
// That process uses the World's proxy, and all others use a second proxy.
type tokenTrial struct {
	*testenv.World
	t        *testing.T
	provider oauthProvider
	others   *redistest.Proxy
	faulty   *tokenStore
	cancel   context.CancelFunc // ends the context of the faulty process's call
}

func inTokenTrial(t *testing.T, name string, test func(t *testing.T, tr *tokenTrial)) {
	t.Helper()
	defer log.SetOutput(log.Writer())
	log.SetOutput(io.Discard)
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			tr := &tokenTrial{World: w, t: t, others: redistest.ProxyMini(t, w.Mini)}
			tr.faulty = tr.process(w.Client)
			tr.authorize(0)
			defer time.AfterFunc(3*time.Hour, func() { panic(t.Name() + " does not end") }).Stop()
			test(t, tr)
			time.Sleep(tokenLifetime) // until the library's background work has ended
		})
	})
}

func (tr *tokenTrial) process(rdb *redis.Client) *tokenStore {
	return &tokenStore{rdb, lock.New(rdb, lock.WithMaxWait(5*time.Second)), tr.provider.exchange}
}

func (tr *tokenTrial) authorize(lifetime time.Duration) {
	require.NoError(tr.t, tr.Mini.Set(tokenKey, string(testenv.Must(tr.provider.issue(lifetime).MarshalBinary()))))
}

// atStep calls f at the step with the given index. It returns that step's name, once it is reached.
// The example's commands and the exchange fail if their context has ended, as on a real network.
func (tr *tokenTrial) atStep(index int, f func()) (reached *string) {
	reached = new(string)
	var steps atomic.Int32
	step := func(name string) {
		if int(steps.Add(1)) == index+1 {
			*reached = name
			f()
		}
	}
	around := func(ctx context.Context, name string, call func() error) error {
		if step("before " + name); ctx.Err() != nil {
			return ctx.Err()
		}
		err := call()
		step("after " + name)
		return errors.Join(err, ctx.Err())
	}
	tr.Client.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		if !slices.Contains(cmd.Args(), tokenKey) {
			return send()
		}
		return around(ctx, cmd.Name(), send)
	}))
	exchange := tr.faulty.exchange
	tr.faulty.exchange = func(ctx context.Context, refresh string) (next oauthToken, err error) {
		err = around(ctx, "exchange", func() (err error) {
			next, err = exchange(ctx, refresh)
			return err
		})
		return next, err
	}
	return reached
}

// call makes the faulty process's call. Another process competes with it for the time d.
func (tr *tokenTrial) call(d time.Duration) {
	ctx, cancel := context.WithTimeout(tr.t.Context(), 10*time.Second)
	tr.cancel = cancel
	defer cancel()
	var faulty sync.WaitGroup
	faulty.Go(func() { _, _ = tr.faulty.access(ctx, "acme") })
	other := tr.process(tr.others.Client(tr.t))
	for pause, end := 50*time.Millisecond, time.Now().Add(d); time.Now().Before(end); pause *= 2 {
		time.Sleep(min(pause, time.Until(end)))
		_, _ = other.access(tr.t.Context(), "acme")
	}
	faulty.Wait()
}

// nextRefresh waits until the token has expired, and has another process refresh it.
func (tr *tokenTrial) nextRefresh() error {
	time.Sleep(tokenLifetime)
	want := fmt.Sprint("access-", tr.provider.serial.Load()+1)
	access, err := tr.process(tr.others.Client(tr.t)).access(tr.t.Context(), "acme")
	if err == nil {
		assert.Equal(tr.t, want, access)
	}
	return err
}

func (tr *tokenTrial) pauseProcess(d time.Duration) {
	tr.Proxy.Silence() // its renewals stop too
	time.Sleep(d)
	tr.Proxy.Heal()
}

func TestTokenExampleSurvivesFaultAtEachStep(t *testing.T) {
	faults := map[string]func(*tokenTrial){
		"process pauses": func(tr *tokenTrial) { tr.pauseProcess(tokenPause) },
		"caller leaves":  func(tr *tokenTrial) { tr.cancel() },
	}
	for name, begin := range outages {
		faults["Redis is "+name] = func(tr *tokenTrial) {
			for _, proxy := range []*redistest.Proxy{tr.Proxy, tr.others} {
				begin(proxy)
				time.AfterFunc(tokenPause, proxy.Heal)
			}
		}
	}
	for name, fault := range faults {
		for step := range tokenSteps {
			inTokenTrial(t, fmt.Sprint(name, " at ", step), func(t *testing.T, tr *tokenTrial) {
				reached := tr.atStep(step, func() { fault(tr) })
				tr.call(tokenPause + time.Second)
				require.NotEmpty(t, *reached)
				require.NoError(t, tr.nextRefresh())
			})
		}
	}
}

// The commands include those of the lock. A delayed request arrives after its sender has retried.
func TestTokenExampleSurvivesFaultOfEachCommand(t *testing.T) {
	const commands = 5 // three of the example, an acquire and a release
	for name, action := range map[string]redistest.Action{
		"connection closes": redistest.DropReply(), "reply is lost": redistest.SwallowReply(),
		"request is lost": redistest.Refuse(), "Redis is full": redistest.ReplyError(testenv.OutOfMemory),
		"reply is late": redistest.DelayReply(tokenPause), "request is late": redistest.DelayRequest(tokenPause),
	} {
		for i := range commands {
			inTokenTrial(t, fmt.Sprint(name, " at ", i), func(t *testing.T, tr *tokenTrial) {
				rule := tr.Proxy.On(redistest.Any(), action).Skip(i).Times(1)
				tr.call(tokenPause + time.Second)
				require.Equal(t, 1, rule.Hits())
				require.NoError(t, tr.nextRefresh())
			})
		}
	}
}

func TestTokenExampleRetriesUnusedToken(t *testing.T) {
	inTokenTrial(t, "502", func(t *testing.T, tr *tokenTrial) {
		badGateway := errors.New("502 Bad Gateway")
		tr.faulty.exchange = func(context.Context, string) (oauthToken, error) { return oauthToken{}, badGateway }
		_, err := tr.faulty.access(t.Context(), "acme")
		require.ErrorIs(t, err, badGateway)
		require.Equal(t, "access-2", testenv.Must(tr.process(tr.others.Client(t)).access(t.Context(), "acme")))
	})
}

func TestTokenExampleAfterKill(t *testing.T) {
	var lost []string
	for step := range tokenSteps {
		inTokenTrial(t, fmt.Sprint(step), func(t *testing.T, tr *tokenTrial) {
			name := tr.atStep(step, func() {
				tr.Proxy.RefuseAll()
				runtime.Goexit()
			})
			if tr.call(time.Second); tr.nextRefresh() != nil {
				lost = append(lost, *name)
				tr.authorize(tokenLifetime)
				require.NoError(t, tr.nextRefresh())
			}
		})
	}
	require.Equal(t, []string{"after exchange", "before eval"}, lost, "only the killed process had the new token")
}

// This confirms the example's warning.
func TestTokenExampleReusesTokenAfterPauseThatOutlastsTTL(t *testing.T) {
	inTokenTrial(t, "after exchange", func(t *testing.T, tr *tokenTrial) {
		tr.atStep(5, func() { tr.pauseProcess(4 * tokenPause) })
		tr.call(4*tokenPause - time.Second)
		require.ErrorContains(t, tr.nextRefresh(), "invalid_grant")
	})
}

func TestTokenExampleKeepsNewAuthorization(t *testing.T) {
	for step := range tokenSteps {
		inTokenTrial(t, fmt.Sprint(step), func(t *testing.T, tr *tokenTrial) {
			tr.faulty.exchange = func(context.Context, string) (oauthToken, error) {
				return oauthToken{Access: "of the old grant", Refresh: "of the old grant"}, nil
			}
			tr.atStep(step, func() { tr.authorize(tokenLifetime) })
			tr.call(0)
			require.NoError(t, tr.nextRefresh())
		})
	}
}

func TestTokenExampleRefreshesOnceForManyCallers(t *testing.T) {
	inTokenTrial(t, "no rotation", func(t *testing.T, tr *tokenTrial) {
		// Other code has stored this, with fields of its own.
		require.NoError(t, tr.Mini.Set(tokenKey, `{"refresh": "kept", "scope": "mail", "Pending": true}`))
		var exchanges atomic.Int32
		var callers sync.WaitGroup
		for range 3 {
			process := tr.process(tr.others.Client(t))
			process.exchange = func(context.Context, string) (oauthToken, error) {
				exchanges.Add(1)
				time.Sleep(time.Second)
				return oauthToken{Access: "new", Expiry: time.Now().Add(time.Hour)}, nil
			}
			for range 5 {
				callers.Go(func() { assert.Equal(t, "new", testenv.Must(process.access(t.Context(), "acme"))) })
			}
		}
		callers.Wait()
		require.EqualValues(t, 1, exchanges.Load())
		require.Contains(t, testenv.Must(tr.Mini.Get(tokenKey)), `"Refresh":"kept"`)
	})
}

// These tests run the example of one owner for each object under faults.

// The first request's load ends after its lock is lost and a second request has opened the document.
func TestOwnerExampleKeepsNewerDocumentAfterPause(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := newDocServer(w.Client, "a:8080")
		var newer *document
		load := s.load
		s.load = func(context.Context, *document) (err error) {
			s.load = load
			w.Proxy.Silence()
			time.Sleep(2 * testenv.TTL)
			w.Proxy.Heal()
			time.Sleep(testenv.TTL)
			newer, _, err = s.open(t.Context(), "plan")
			return err
		}
		_, _, err := s.open(t.Context(), "plan")
		assert.ErrorIs(t, err, lock.ErrLost)
		time.Sleep(time.Minute)
		doc, _, err := s.open(t.Context(), "plan")
		require.NoError(t, err)
		require.Same(t, newer, doc)
		require.NoError(t, s.drain(t.Context()))
	})
}

func TestOwnerExampleReleasesDocumentWhoseLoadHangs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := newDocServer(w.Client, "a:8080")
		s.load = func(ctx context.Context, _ *document) error {
			sched.Sleep(ctx, time.Hour)
			return ctx.Err()
		}
		_, _, err := s.open(t.Context(), "plan")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, w.Mini.Exists("lock:plan"))
	})
}

// This test runs the example of Fence.Set under faults.

// Redis stops replying just after it has stored the value. The result must be nil, or
// else the first ErrUnknown, and never an error that denies the write.
func TestIncrementSettlesUnknownWrite(t *testing.T) {
	for _, c := range []struct {
		outage    time.Duration
		successor bool // a later holder reads the key before the outage ends
		settled   bool
	}{
		{5 * time.Second, false, true},
		{30 * time.Second, false, true},
		{30 * time.Second, true, false},
		{2 * time.Minute, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			l := lock.New(w.Client)
			defer testenv.Settle(t, l)
			require.NoError(t, increment(t.Context(), l, w.Client, "n")) // loads the scripts
			write := w.Proxy.On(redistest.All(redistest.Arg("n"), redistest.Arg("2")), redistest.SwallowReply()).
				Skip(1).Times(1) // the first is the read, which also has two keys
			result := make(chan error, 1)
			go func() { result <- increment(context.Background(), l, w.Client, "n") }()
			write.Wait(t, 1)
			w.Proxy.RefuseAll()
			time.Sleep(c.outage)
			if c.successor {
				direct := redistest.MiniClient(t, w.Mini)
				require.NoError(t, lock.Fence(math.MaxInt64/2).Get(t.Context(), direct, "n").Err())
			}
			w.Proxy.Heal()
			err := <-result
			require.Equal(t, "2", testenv.Must(w.Mini.Get("n")))
			require.NotErrorIs(t, err, lock.ErrStale)
			if c.settled {
				require.NoError(t, err, c)
			} else {
				require.ErrorContains(t, err, `write "n": `+lock.ErrUnknown.Error(), c)
			}
		})
	}
}

// The remaining tests run the example of an interface with Lock and Unlock.

// lockInBackground calls Lock in a goroutine, and returns once that is blocked or has finished.
func lockInBackground(ctx context.Context, locks *namedLocks) <-chan error {
	result := make(chan error, 1)
	go func() { result <- locks.Lock(ctx, "n") }()
	synctest.Wait()
	return result
}

func TestNamedLocksFormerHolderCannotUnlockNextOne(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, locks := t.Context(), newNamedLocks(w.Client)
		require.NoError(t, locks.Lock(ctx, "n"))
		second := lockInBackground(ctx, locks)
		w.Mini.Del("lock:n")
		time.Sleep(testenv.TTL)
		require.ErrorIs(t, locks.RenewLockLease(ctx, "n", time.Hour), lock.ErrLost)
		require.Empty(t, second, "the first goroutine is still working")
		require.ErrorIs(t, locks.Lock(testenv.CancelAfter(t, time.Second, nil), "n"), context.Canceled)

		require.ErrorIs(t, locks.Unlock(ctx, "n"), lock.ErrLost)
		require.NoError(t, <-second)
		time.Sleep(2 * testenv.TTL)
		require.ErrorIs(t, w.Direct(t).TryDo(ctx, "n", succeed), lock.ErrHeld)
		require.NoError(t, locks.Unlock(ctx, "n"))
		require.Empty(t, w.Mini.Keys())
	})
}

func TestNamedLocksWaitUntilOtherProcessFinishesOrContextEnds(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, locks := t.Context(), newNamedLocks(w.Client)
		other := testenv.Acquire(t, w.Direct(t), "n")
		hasty := lockInBackground(testenv.CancelAfter(t, time.Second, nil), locks)
		patient := lockInBackground(ctx, locks)
		require.ErrorIs(t, <-hasty, context.Canceled)
		time.Sleep(5 * time.Minute)
		require.ErrorIs(t, locks.Unlock(ctx, "n"), errNotLocked)
		require.ErrorIs(t, locks.RenewLockLease(ctx, "n", time.Hour), errNotLocked)
		require.Empty(t, patient)

		testenv.Release(t, other)
		require.NoError(t, <-patient)
		require.NoError(t, locks.Unlock(ctx, "n"))
		require.Empty(t, locks.holds)
		testenv.Settle(t, locks.locker)
	})
}

func TestNamedLocksCrashAfterRenewalBlocksNameForOneTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, locks := t.Context(), newNamedLocks(w.Client)
		require.NoError(t, locks.Lock(ctx, "n"))
		require.NoError(t, locks.RenewLockLease(ctx, "n", 72*time.Hour))
		require.NoError(t, w.Client.Close()) // the crash
		require.NoError(t, w.Direct(t, lock.WithMaxWait(testenv.TTL+time.Second)).Do(ctx, "n", succeed))
	})
}
