package lockprom_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/lockprom"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// timeouts returns the count that includes all events so far. It needs virtual time.
func timeouts(t *testing.T, m *lockprom.Metrics) float64 {
	t.Helper()
	time.Sleep(time.Second)
	synctest.Wait()
	return scrape(t, m)["lock_timeouts_total/"]
}

// A waitingCall asks for the lock "n", and possibly for others.
type waitingCall func(context.Context, *lock.Locker) error

func callDo(ctx context.Context, l *lock.Locker) error { return l.Do(ctx, "n", noop) }

func callClaim(token string) waitingCall {
	return func(ctx context.Context, l *lock.Locker) error {
		_, err := l.Claim(ctx, "n", token, time.Minute)
		return err
	}
}

func TestTimeoutsCountEachCallOnce(t *testing.T) {
	// Each function returns the Lockers of a holder and of the calls, as of two processes.
	type lockers func(t *testing.T, clients []redis.UniversalClient) (holder, caller *lock.Locker)
	plain := func(_ *testing.T, c []redis.UniversalClient) (_, _ *lock.Locker) {
		return lock.New(c[0]), lock.New(c[0])
	}
	for name, c := range map[string]struct {
		lockers lockers
		call    waitingCall
	}{
		"Do":              {plain, callDo},
		"Claim":           {plain, callClaim("")},
		"Claim, by token": {plain, callClaim("token")},
		"Once": {plain, func(ctx context.Context, l *lock.Locker) error {
			return l.Once(ctx, "n", time.Minute, noop)
		}},
		"DoAll": {plain, func(ctx context.Context, l *lock.Locker) error {
			return l.DoAll(ctx, []string{"n", "o", "p"}, noop)
		}},
		"holder in the same process": {func(_ *testing.T, c []redis.UniversalClient) (_, _ *lock.Locker) {
			l := lock.New(c[0])
			return l, l
		}, callDo},
		"semaphore": {func(t *testing.T, c []redis.UniversalClient) (_, _ *lock.Locker) {
			other := testenv.Acquire(t, semaphore.New(c[0], 2), "n")
			t.Cleanup(func() { testenv.Release(t, other) })
			return semaphore.New(c[0], 2), semaphore.New(c[0], 2)
		}, callDo},
		"reader": {func(_ *testing.T, c []redis.UniversalClient) (_, _ *lock.Locker) {
			read, write := rwlock.New(c[0])
			return write, read
		}, callDo},
		"writer": {func(_ *testing.T, c []redis.UniversalClient) (_, _ *lock.Locker) {
			return rwlock.New(c[0])
		}, callDo},
		"Redlock": {func(_ *testing.T, c []redis.UniversalClient) (_, _ *lock.Locker) {
			return redlock.New(c), redlock.New(c)
		}, callDo},
	} {
		for limit, l := range map[string]struct{ deadline, maxWait time.Duration }{
			"deadline":                       {deadline: 150 * time.Millisecond},
			"WithMaxWait":                    {time.Hour, 300 * time.Millisecond},
			"WithMaxWait below a round trip": {time.Hour, time.Microsecond},
		} {
			t.Run(name+"/"+limit, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := lockprom.New()
					holder, caller := c.lockers(t, slowClients(t, 3, time.Millisecond))
					caller = caller.With(lock.WithObserver(m.Observe), lock.WithMaxWait(l.maxWait))
					held := testenv.Acquire(t, holder, "n")
					defer testenv.Release(t, held)
					for range 3 {
						go func() {
							ctx, cancel := context.WithTimeout(t.Context(), l.deadline)
							defer cancel()
							assert.ErrorIs(t, c.call(ctx, caller), lock.ErrHeld)
						}()
					}
					require.EqualValues(t, 3, timeouts(t, m))
				})
			})
		}
	}
}

// slowClients returns clients of n servers in virtual time.
func slowClients(t *testing.T, n int, roundTrip time.Duration) (clients []redis.UniversalClient) {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // the bubble cannot end before the background work
	for i := range n {
		rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) { o.Addr = fmt.Sprint("node:", i) })
		rdb.AddHook(testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
			time.Sleep(roundTrip)
			return send()
		}))
		clients = append(clients, rdb)
	}
	return clients
}

func TestTimeoutsOmitOtherRefusals(t *testing.T) {
	const hold = 5 * time.Second
	for name, c := range map[string]struct {
		call waitingCall
		want error
	}{
		"TryDo": {func(ctx context.Context, l *lock.Locker) error { return l.TryDo(ctx, "n", noop) }, lock.ErrHeld},
		"TryClaim": {func(ctx context.Context, l *lock.Locker) error {
			_, err := l.TryClaim(ctx, "n", "token", time.Minute)
			return err
		}, lock.ErrHeld},
		"DoAll that succeeds": {func(ctx context.Context, l *lock.Locker) error {
			return l.DoAll(ctx, []string{"m", "n", "o"}, noop)
		}, nil},
		"Once that is done after a wait": {func(ctx context.Context, l *lock.Locker) error {
			go func() { _ = l.Once(ctx, "n", time.Minute, noop) }()
			synctest.Wait()
			return l.Once(ctx, "n", time.Minute, noop)
		}, lock.ErrDone},
		"standby that shuts down": {func(_ context.Context, l *lock.Locker) error {
			return l.Do(cancelledAfter(context.Background(), time.Second), "n", noop)
		}, lock.ErrHeld},
		"standby of leader.Run with a deadline": {func(ctx context.Context, l *lock.Locker) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return leader.Run(ctx, l, "n", noop)
		}, context.DeadlineExceeded},
		"standby for a long-lived lock": {func(ctx context.Context, l *lock.Locker) error {
			return l.With(lock.WithMaxWait(time.Second)).Do(ctx, "n", noop)
		}, lock.ErrHeld},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				longLived := func(string) bool { return strings.Contains(name, "long-lived") }
				m := lockprom.New(lockprom.WithLongLived(longLived))
				store := locktest.New(t)
				store.Take("n", hold)
				require.ErrorIs(t, c.call(t.Context(), lock.NewWithStore(store, lock.WithObserver(m.Observe))), c.want)
				require.Zero(t, timeouts(t, m))
				require.Positive(t, scrape(t, m)["lock_refusals_total//held"])
			})
		})
	}
}

func cancelledAfter(ctx context.Context, d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	time.AfterFunc(d, cancel)
	return ctx
}

func TestTimeoutsCountCancellationNearDeadline(t *testing.T) {
	for left, want := range map[time.Duration]float64{99 * time.Millisecond: 1, 101 * time.Millisecond: 0} {
		synctest.Test(t, func(t *testing.T) {
			m, store := lockprom.New(), locktest.New(t)
			store.Take("n", time.Minute)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second+left)
			defer cancel()
			l := lock.NewWithStore(store, lock.WithObserver(m.Observe))
			require.ErrorIs(t, l.Do(cancelledAfter(ctx, time.Second), "n", noop), context.Canceled)
			require.Equal(t, want, timeouts(t, m), "%v before the deadline", left)
		})
	}
}

func TestTimeoutsCountCancellationCausedByDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, store := lockprom.New(), locktest.New(t)
		store.Take("n", time.Minute)
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(context.DeadlineExceeded) })
		l := lock.NewWithStore(store, lock.WithObserver(m.Observe))
		require.ErrorIs(t, l.Do(ctx, "n", noop), context.Canceled)
		require.EqualValues(t, 1, timeouts(t, m))
	})
}

func TestTimeoutsInHTTPHandler(t *testing.T) {
	// request has the means to end a handler's wait.
	type request struct {
		leave     context.CancelFunc      // the client disconnects
		failGroup context.CancelCauseFunc // what errgroup calls when a member fails
	}
	for name, c := range map[string]struct {
		end  func(*testing.T, request)
		want float64
	}{
		"client leaves": {func(_ *testing.T, r request) { r.leave() }, 1},
		"member of a group fails": {func(_ *testing.T, r request) {
			r.failGroup(errors.New("no such account"))
		}, 0},
		"member of a group is cancelled": {func(_ *testing.T, r request) {
			r.failGroup(fmt.Errorf("query: %w", context.Canceled))
		}, 0},
		"member of a group times out": {func(_ *testing.T, r request) {
			r.failGroup(fmt.Errorf("query: %w", context.DeadlineExceeded))
		}, 1},
		"signal ends BaseContext": {func(t *testing.T, _ request) {
			assert.NoError(t, testenv.Must(os.FindProcess(os.Getpid())).Signal(os.Interrupt))
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			if runtime.GOOS == "windows" && strings.HasPrefix(name, "signal") {
				t.Skip("a process cannot interrupt itself on Windows")
			}
			base, stop := signal.NotifyContext(t.Context(), os.Interrupt)
			defer stop()
			client, leave := context.WithCancel(t.Context())
			defer leave()
			m, store := lockprom.New(), locktest.New(t)
			store.Take("n", time.Hour)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				group, failGroup := context.WithCancelCause(r.Context())
				defer failGroup(nil)
				l := lock.NewWithStore(store, lock.WithObserver(func(e lock.Event) {
					if m.Observe(e); e.Kind == lock.Waiting {
						c.end(t, request{leave, failGroup})
					}
				}))
				assert.ErrorIs(t, l.Do(group, "n", noop), context.Canceled)
				assert.NoError(t, l.Wait(t.Context()))
			}))
			server.Config.BaseContext = func(net.Listener) context.Context { return base }
			server.Start()
			get := testenv.Must(http.NewRequestWithContext(client, http.MethodGet, server.URL, nil))
			if response, err := server.Client().Do(get); err == nil {
				assert.NoError(t, response.Body.Close())
			}
			server.Close() // waits for the handler
			metrics := scrape(t, m)
			require.EqualValues(t, 1, metrics["lock_refusals_total//held"])
			require.Equal(t, c.want, metrics["lock_timeouts_total/"])
		})
	}
}
