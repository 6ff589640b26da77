package lock_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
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
	"github.com/lock/lock/internal/testenv"
)

// These tests run the example of a token refresh under faults.

const (
	tokenKey      = "token:acme"
	tokenLifetime = 5 * time.Minute
)

// An oauthProvider accepts each refresh token once, and fails the test at a second use.
type oauthProvider struct {
	t *testing.T

	mu     sync.Mutex // guards serial
	serial int        // of the valid token
}

// issue returns a new token, and invalidates the previous one.
func (p *oauthProvider) issue(lifetime time.Duration) oauthToken {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.serial++
	return oauthToken{
		Access: fmt.Sprint("access-", p.serial), Refresh: fmt.Sprint("refresh-", p.serial),
		Expiry: time.Now().Add(lifetime),
	}
}

func (p *oauthProvider) valid() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return fmt.Sprint("refresh-", p.serial)
}

func (p *oauthProvider) exchange(_ context.Context, refresh string) (oauthToken, error) {
	if !assert.Equal(p.t, p.valid(), refresh, "a token was used twice") {
		return oauthToken{}, errors.New("invalid_grant")
	}
	next := p.issue(tokenLifetime)
	time.Sleep(100 * time.Millisecond)
	return next, nil
}

// A tokenTrial has a tenant whose token is due for a refresh, and a process that suffers a fault.
// That process uses the World's proxy, and all others use a second proxy.
type tokenTrial struct {
	*testenv.World
	t        *testing.T
	provider *oauthProvider
	others   *redistest.Proxy
	faulty   *tokenStore
	cancel   context.CancelFunc // ends the context of the faulty process's call
}

func inTokenTrial(t *testing.T, test func(t *testing.T, tr *tokenTrial)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		tr := &tokenTrial{World: w, t: t, provider: &oauthProvider{t: t}, others: redistest.ProxyMini(t, w.Mini)}
		tr.faulty = tr.process(w.Client)
		tr.authorize(0)
		defer time.AfterFunc(3*time.Hour, func() { panic(t.Name() + " does not end") }).Stop()
		test(t, tr)
		time.Sleep(time.Minute) // until the library's background work has ended
	})
}

func (tr *tokenTrial) process(rdb *redis.Client) *tokenStore {
	return &tokenStore{rdb, lock.New(rdb, lock.WithMaxWait(5*time.Second)), tr.provider.exchange}
}

func (tr *tokenTrial) authorize(lifetime time.Duration) {
	require.NoError(tr.t, tr.Mini.Set(tokenKey, string(testenv.Must(tr.provider.issue(lifetime).MarshalBinary()))))
}

// eachStep calls f before and after each command of the example and each call of the provider.
// Those calls fail if their context has ended by then, as on a real network.
func (tr *tokenTrial) eachStep(f func(step string)) {
	around := func(ctx context.Context, name string, call func() error) error {
		if f("before " + name); ctx.Err() != nil {
			return ctx.Err()
		}
		err := call()
		f("after " + name)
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
}

// atStep calls f at the step with the given index. It returns that step's name, once it is reached.
func (tr *tokenTrial) atStep(index int, f func()) (name *string) {
	name = new(string)
	var steps atomic.Int32
	tr.eachStep(func(step string) {
		if int(steps.Add(1)) == index+1 {
			*name = step
			f()
		}
	})
	return name
}

// tokenSteps counts the steps of a refresh: before and after two reads, two writes and the exchange.
const tokenSteps = 10

// call makes the faulty process's call, and returns after d. Meanwhile, if rival is
// set, another process calls often enough to take over and to refresh again.
func (tr *tokenTrial) call(d time.Duration, rival bool) {
	ctx, cancel := context.WithTimeout(tr.t.Context(), 10*time.Second)
	tr.cancel = cancel
	defer cancel()
	var faulty sync.WaitGroup
	faulty.Go(func() { _, _ = tr.faulty.access(ctx, "acme") })
	other := tr.process(tr.others.Client(tr.t))
	for pause, end := 50*time.Millisecond, time.Now().Add(d); time.Now().Before(end); pause *= 2 {
		if time.Sleep(pause); rival {
			_, _ = other.access(tr.t.Context(), "acme")
		}
	}
	faulty.Wait()
}

// requireUsable checks that the valid token is stored, and that another process can refresh it.
func (tr *tokenTrial) requireUsable() {
	tr.t.Helper()
	time.Sleep(tokenLifetime)
	var stored oauthToken
	require.NoError(tr.t, stored.UnmarshalBinary([]byte(testenv.Must(tr.Mini.Get(tokenKey)))))
	require.Equal(tr.t, tr.provider.valid(), stored.Refresh, "the token is lost")
	access, err := tr.process(tr.others.Client(tr.t)).access(tr.t.Context(), "acme")
	require.NoError(tr.t, err, "the tenant is blocked")
	require.Equal(tr.t, fmt.Sprint("access-", tr.provider.serial), access)
	require.NotEqual(tr.t, stored.Access, access)
}

// refuseOnce makes the provider turn away the faulty process's request.
func (tr *tokenTrial) refuseOnce() {
	tr.faulty.exchange = func(context.Context, string) (oauthToken, error) {
		return oauthToken{}, fmt.Errorf("%w: 429 Too Many Requests", errUnused)
	}
}

// eachTokenTrial runs test with and without a second process, and with a provider that works or refuses.
func eachTokenTrial(t *testing.T, name string, test func(t *testing.T, tr *tokenTrial, rival bool)) {
	for _, c := range []struct{ rival, refused bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		t.Run(fmt.Sprintf("%s %+v", name, c), func(t *testing.T) {
			inTokenTrial(t, func(t *testing.T, tr *tokenTrial) {
				if c.refused {
					tr.refuseOnce()
				}
				test(t, tr, c.rival)
				tr.requireUsable()
			})
		})
	}
}

func discardLog(t *testing.T) {
	previous := log.Writer()
	log.SetOutput(io.Discard)
	t.Cleanup(func() { log.SetOutput(previous) })
}

// tokenPauses outlast, in turn, nothing, the lock's TTL and the caller's deadline, and a token's lifetime.
func tokenPauses() []time.Duration {
	const s = time.Second
	return testenv.Scale([]time.Duration{1500 * time.Millisecond, 15 * s, 2 * tokenLifetime}, []time.Duration{15 * s})
}

func TestTokenExampleSurvivesFaultAtEachStep(t *testing.T) {
	discardLog(t)
	outage := func(begin func(*redistest.Proxy)) func(*tokenTrial, time.Duration) {
		return func(tr *tokenTrial, d time.Duration) {
			for _, proxy := range []*redistest.Proxy{tr.Proxy, tr.others} {
				begin(proxy)
				time.AfterFunc(d, proxy.Heal)
			}
		}
	}
	for name, fault := range map[string]func(tr *tokenTrial, d time.Duration){
		"process pauses": func(tr *tokenTrial, d time.Duration) {
			tr.Proxy.Silence() // its renewals stop too
			time.Sleep(d)
			tr.Proxy.Heal()
		},
		"Redis pauses":   outage((*redistest.Proxy).Silence),
		"Redis restarts": outage((*redistest.Proxy).RefuseAll),
		"lock is evicted": func(tr *tokenTrial, d time.Duration) {
			tr.Mini.Del(tr.faulty.locker.Key(tokenKey))
			time.Sleep(d)
		},
		"caller leaves": func(tr *tokenTrial, _ time.Duration) { tr.cancel() },
	} {
		for _, d := range tokenPauses() {
			for step := range tokenSteps {
				name := fmt.Sprint(name, " for ", d, " at ", step)
				eachTokenTrial(t, name, func(t *testing.T, tr *tokenTrial, rival bool) {
					reached := tr.atStep(step, func() { fault(tr, d) })
					tr.call(d+time.Second, rival)
					require.NotEmpty(t, *reached)
				})
			}
		}
	}
}

// The commands include those of the lock. A delayed request arrives after its sender has retried.
func TestTokenExampleSurvivesFaultOfEachCommand(t *testing.T) {
	discardLog(t)
	const commands = 6 // four of the example, an acquire and a release
	actions := map[string]redistest.Action{
		"connection closes": redistest.DropReply(), "reply is lost": redistest.SwallowReply(),
		"request is lost": redistest.Refuse(), "Redis is full": redistest.ReplyError(testenv.OutOfMemory),
	}
	for _, d := range tokenPauses() {
		actions[fmt.Sprint("request takes ", d)] = redistest.DelayRequest(d)
		actions[fmt.Sprint("reply takes ", d)] = redistest.DelayReply(d)
	}
	for name, action := range actions {
		for i := range commands {
			eachTokenTrial(t, fmt.Sprint(name, " at ", i), func(t *testing.T, tr *tokenTrial, rival bool) {
				rule := tr.Proxy.On(redistest.Any(), action).Skip(i).Times(1)
				tr.call(slices.Max(tokenPauses())+time.Second, rival)
				require.Equal(t, 1, rule.Hits())
			})
		}
	}
}

func TestTokenExampleAfterKill(t *testing.T) {
	var blocked []string
	for step := range tokenSteps {
		inTokenTrial(t, func(t *testing.T, tr *tokenTrial) {
			name := tr.atStep(step, func() {
				tr.Proxy.RefuseAll()
				runtime.Goexit()
			})
			tr.call(time.Minute, true)
			if _, err := tr.process(tr.others.Client(t)).access(t.Context(), "acme"); err != nil {
				require.ErrorIs(t, err, errPending)
				blocked = append(blocked, *name)
				tr.authorize(tokenLifetime)
			}
			tr.requireUsable()
		})
	}
	require.Equal(t, []string{"after eval", "before exchange", "after exchange", "before eval"}, blocked)
}

func TestTokenExampleDoesNotResendAfterProviderLosesReply(t *testing.T) {
	for name, wait := range map[string]time.Duration{"connection closes": 0, "call hangs": time.Hour} {
		inTokenTrial(t, func(t *testing.T, tr *tokenTrial) {
			tr.faulty.exchange = func(ctx context.Context, refresh string) (oauthToken, error) {
				testenv.Must(tr.provider.exchange(ctx, refresh))
				time.Sleep(wait)
				return oauthToken{}, io.ErrUnexpectedEOF
			}
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() {
				_, err := tr.faulty.access(t.Context(), "acme")
				assert.ErrorIs(t, err, errPending, name)
			})
			time.Sleep(2 * time.Minute)
			_, err := tr.process(tr.others.Client(t)).access(t.Context(), "acme")
			require.ErrorIs(t, err, errPending, name)
			tr.authorize(tokenLifetime)
			tr.requireUsable()
		})
	}
}

func TestTokenExampleKeepsNewAuthorization(t *testing.T) {
	for step := range tokenSteps {
		inTokenTrial(t, func(t *testing.T, tr *tokenTrial) {
			tr.faulty.exchange = func(context.Context, string) (oauthToken, error) {
				return oauthToken{Access: "of the old grant", Refresh: "of the old grant"}, nil
			}
			tr.atStep(step, func() { tr.authorize(tokenLifetime) })
			tr.call(time.Second, false)
			tr.requireUsable()
		})
	}
}

func TestTokenExampleStoresTokenAfterFailoverDiscardsFlag(t *testing.T) {
	inTokenTrial(t, func(t *testing.T, tr *tokenTrial) {
		replicated := testenv.Must(tr.Mini.Get(tokenKey))
		tr.eachStep(func(step string) {
			if step == "after exchange" {
				tr.Mini.FlushAll()
				assert.NoError(t, tr.Mini.Set(tokenKey, replicated))
			}
		})
		tr.call(time.Second, false)
		tr.requireUsable()
	})
}

func TestTokenExampleRefreshesOnceForManyCallers(t *testing.T) {
	inTokenTrial(t, func(t *testing.T, tr *tokenTrial) {
		// Other code has stored this, and the provider does not rotate it.
		require.NoError(t, tr.Mini.Set(tokenKey, `{"refresh": "kept", "scope": "mail"}`))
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
