package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func post(ctx context.Context, h http.Handler, account string) int {
	reply := httptest.NewRecorder()
	h.ServeHTTP(reply, httptest.NewRequestWithContext(ctx, "POST", "/accounts/"+account, nil))
	return reply.Code
}

func TestReplicasWaitForEachOtherPerAccount(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		start, seconds := time.Now(), make(chan int)
		for _, account := range []string{"42", "42", "42", "7"} {
			replica := handler(w.Direct(t), transfer)
			go func() {
				assert.Equal(t, 200, post(t.Context(), replica, account))
				seconds <- int(time.Since(start) / time.Second)
			}()
		}
		require.Equal(t, []int{1, 1, 2, 3}, []int{<-seconds, <-seconds, <-seconds, <-seconds})
	})
}

func TestSpellingsOfOneIDShareLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var balance atomic.Int64
		deposit := func(ctx context.Context, account int64) error {
			assert.EqualValues(t, 42, account)
			read := balance.Load()
			err := transfer(ctx, account)
			balance.Store(read + 1)
			return err
		}
		spellings := []string{"42", "042", "+42"}
		var requests sync.WaitGroup
		for _, id := range spellings {
			replica := handler(w.Direct(t), deposit)
			requests.Go(func() { assert.Equal(t, 200, post(t.Context(), replica, id), id) })
		}
		requests.Wait()
		require.EqualValues(t, len(spellings), balance.Load())
	})
}

func TestInvalidIDIsRefused(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		h := handler(w.Locker(t), func(_ context.Context, account int64) error {
			t.Errorf("transferred from %d", account)
			return nil
		})
		for _, id := range []string{"alice", "42%20", "42.0", "9223372036854775808"} {
			assert.Equal(t, 400, post(t.Context(), h, id), id)
		}
	})
}

func TestOverloadedAccountRepliesBeforeClientsLeave(t *testing.T) {
	const requests, clientTimeout = 60, 10 * time.Second
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		h, codes := handler(w.Locker(t), transfer), make(chan int)
		for range requests {
			go func() {
				start := time.Now()
				code := post(t.Context(), h, "42")
				assert.Less(t, time.Since(start), clientTimeout)
				codes <- code
			}()
			time.Sleep(510 * time.Millisecond) // almost twice the capacity
		}
		count := map[int]int{}
		for range requests {
			count[<-codes]++
		}
		assert.GreaterOrEqual(t, count[200], requests/2)
		assert.Equal(t, requests, count[200]+count[409], "a transfer either completes or never starts: %v", count)
	})
}

func TestNoRetryIsAdvisedAfterTransferRan(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		locker := w.Locker(t)
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "ledger"))
		for name, failing := range map[string]transferFunc{
			"fails": func(context.Context, int64) error { return errors.New("debited, but not credited") },
			"finds another lock held": func(ctx context.Context, _ int64) error {
				_, err := locker.TryAcquire(ctx, "ledger")
				assert.ErrorIs(t, err, lock.ErrHeld)
				return err
			},
			"times out": func(ctx context.Context, _ int64) error {
				<-ctx.Done()
				return ctx.Err()
			},
			"loses the lock": func(ctx context.Context, _ int64) error {
				w.Mini.Del("lock:account:42")
				<-ctx.Done()
				assert.ErrorIs(t, context.Cause(ctx), lock.ErrLost)
				return nil
			},
		} {
			assert.Equal(t, 500, post(t.Context(), handler(locker, failing), "42"), name)
		}
	})
}

func TestRetryIsAdvisedWhileRedisIsDown(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		runs := 0
		h := handler(w.Locker(t), func(context.Context, int64) error { runs++; return nil })
		for i, outage := range []func(){w.Proxy.RefuseAll, w.Proxy.Silence} {
			outage()
			assert.Equal(t, 503, post(t.Context(), h, "42"))
			assert.Equal(t, i, runs)
			w.Proxy.Heal()
			time.Sleep(5 * time.Second)
			require.Equal(t, 200, post(t.Context(), h, "42"))
		}
	})
}

func TestDisconnectDoesNotStopTransfer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx := testenv.CancelAfter(t, 500*time.Millisecond, nil)
		require.Equal(t, 200, post(ctx, handler(w.Locker(t), transfer), "42"))
	})
}

// pipeListener is a net.Listener that works in virtual time.
type pipeListener chan net.Conn

func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l pipeListener) Close() error   { close(l); return nil }

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	l <- server
	return client, nil
}

func TestOnlyTransferThatHangsIsStopped(t *testing.T) {
	for work, want := range map[time.Duration]int{workTimeout - time.Second: 200, workTimeout + time.Second: 500} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			holdFor(t, w, maxWait-time.Second) // the wait does not count towards the timeout
			ctx, cancel := context.WithTimeout(t.Context(), maxWait)
			defer cancel()
			require.Equal(t, want, post(ctx, handler(w.Locker(t), func(ctx context.Context, _ int64) error {
				sched.Sleep(ctx, work)
				return ctx.Err()
			}), "42"))
		})
	}
}

// holdFor lets another process hold account 42 for d.
func holdFor(t *testing.T, w *testenv.World, d time.Duration) {
	held := testenv.Acquire(t, w.Direct(t), "account:42")
	time.AfterFunc(d, func() { assert.NoError(t, held.Release(t.Context())) })
}

// The request's wait, its work and its commit each take nearly as long as they may.
func TestShutdownFinishesRequest(t *testing.T) {
	transfer := func(context.Context, int64) error {
		time.Sleep(workTimeout + commitTimeout - time.Second)
		return nil
	}
	synctest.Test(t, func(t *testing.T) {
		w, listener, code := testenv.NewWorld(t, true), make(pipeListener), make(chan int, 1)
		holdFor(t, w, maxWait-time.Second)
		go func() {
			defer close(code)
			client := http.Client{Transport: &http.Transport{DialContext: listener.dial}}
			if reply, err := client.Post("http://web/accounts/42", "", nil); assert.NoError(t, err) {
				reply.Body.Close()
				code <- reply.StatusCode
			}
		}()
		ctx := testenv.CancelAfter(t, 500*time.Millisecond, nil)
		require.NoError(t, serve(ctx, listener, w.Locker(t), transfer))
		assert.False(t, w.Mini.Exists("lock:account:42"))
		assert.Equal(t, 200, <-code)
	})
}
