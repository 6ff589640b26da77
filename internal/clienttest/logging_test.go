package clienttest_test

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// deafAndMute makes the server deny subscriptions, and returns a hook that
// simulates a denied PUBLISH.
func deafAndMute(w *testenv.World) testenv.Hook {
	w.Proxy.On(redistest.Cmd("SUBSCRIBE", "SSUBSCRIBE"),
		redistest.ReplyError("NOPERM User u has no permissions to run the 'subscribe' command"))
	return func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if args := cmd.Args(); cmd.Name() == "evalsha" || cmd.Name() == "eval" {
			if !isTTL(args[5]) { // the release script, on a server where PUBLISH is forbidden
				args[0] = "eval"
				args[1] = `if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
					redis.call('DEL', KEYS[1])
					return ARGV[2] == 'tell nobody' and {}
						or {'NOPERM this user has no permissions to access the channel'}`
			}
		}
		return send()
	}
}

func isTTL(arg any) bool {
	if p, ok := arg.(*int64); ok {
		arg = *p
	}
	_, err := strconv.Atoi(fmt.Sprint(arg))
	return err == nil
}

func TestLogHandlerMayLockBlockOrPanicOnPubSubDenial(t *testing.T) {
	type world2 struct {
		l    *lock.Locker
		hang chan struct{}
	}
	for name, do := range map[string]func(s *world2){
		"takes the lock": func(s *world2) {
			// Without a timeout, a deadlock would advance virtual time forever.
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			_ = s.l.Do(ctx, "n", func(context.Context) error { return nil })
		},
		"hangs": func(s *world2) {
			select {
			case <-s.hang:
			case <-time.After(time.Minute):
			}
		},
		"panics": func(*world2) { panic("handler") },
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				s := &world2{hang: make(chan struct{})}
				var handled sync.WaitGroup
				logged := map[string]int{}
				var mu sync.Mutex
				m := &meddler{Handler: slog.DiscardHandler, do: func(message string) {
					mu.Lock()
					logged[message]++
					mu.Unlock()
					handled.Add(1)
					defer handled.Done()
					do(s)
				}}
				s.l = w.Hooked(t, deafAndMute(w), lock.WithLogger(slog.New(m)), lock.WithMaxHandoffs(0))
				holder := testenv.Acquire(t, w.Direct(t), "n") // of another process
				first, second := testenv.Wait(t, s.l, "n"), testenv.Wait(t, s.l, "n")
				time.Sleep(time.Second)
				start := testenv.SkipFairnessWindow()
				testenv.Release(t, holder)
				lk := first.Lock(t)
				require.LessOrEqual(t, time.Since(start), time.Second+10*time.Millisecond)
				start = testenv.SkipFairnessWindow()
				require.NoError(t, lk.Release(t.Context()))
				require.LessOrEqual(t, time.Since(start), 10*time.Millisecond, "it waits for no handler")
				testenv.Release(t, second.Lock(t))
				require.LessOrEqual(t, time.Since(start), time.Second+10*time.Millisecond)

				gone := testenv.Acquire(t, s.l, "gone")
				w.Mini.Del("lock:gone")
				<-gone.Context().Done()
				require.ErrorIs(t, gone.Release(t.Context()), lock.ErrLost)
				require.NoError(t, s.l.Do(t.Context(), "gone", func(context.Context) error { return nil }))
				synctest.Wait()
				close(s.hang)
				handled.Wait()
				mu.Lock()
				defer mu.Unlock()
				require.Len(t, logged, 3, "%v", logged)
				for message, n := range logged {
					require.Equal(t, 1, n, message)
				}
			})
		})
	}
}

// stuck is a log handler that does not return.
type stuck struct {
	slog.Handler
	until chan struct{}
}

func (stuck) Enabled(context.Context, slog.Level) bool { return true }

func (s stuck) Handle(context.Context, slog.Record) error { <-s.until; return nil }

// Background releases detect and log more losses than there are cleanup
// workers.
func TestCleanupContinuesWhileLogHandlerBlocks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		handler := stuck{until: make(chan struct{})}
		l := w.Locker(t, lock.WithLogger(slog.New(handler)))
		refuse := w.Proxy.On(testenv.OtherScripts, redistest.ReplyError(testenv.OutOfMemory))
		for i := range 10 {
			lk := testenv.Acquire(t, l, fmt.Sprint("n", i))
			w.Mini.Del(fmt.Sprint("lock:n", i))
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			require.Error(t, lk.Release(ctx))
			cancel()
		}
		refuse.Off()
		time.Sleep(3 * time.Second)
		w.Proxy.On(testenv.SetNX, redistest.SwallowReply()).Times(1)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err := l.Acquire(ctx, "other")
		require.Error(t, err)
		time.Sleep(2 * time.Second)
		require.False(t, w.Mini.Exists("lock:other"))
		close(handler.until)
	})
}

// meddler is a log handler that calls do with each message.
type meddler struct {
	slog.Handler
	do func(message string)
}

func (m *meddler) Enabled(context.Context, slog.Level) bool { return true }

func (m *meddler) Handle(_ context.Context, r slog.Record) error {
	m.do(r.Message)
	return nil
}

func TestRenewContinuesWhileLogHandlerBlocks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		hang := make(chan struct{})
		l := w.Locker(t, lock.WithLogger(slog.New(handler{slog.DiscardHandler, func() { <-hang }})))
		gone := testenv.Acquire(t, l, "gone")
		kept := []*lock.Lock{testenv.Acquire(t, l, "a"), testenv.Acquire(t, l, "b")}
		w.Mini.Del("lock:gone")
		time.Sleep(5 * testenv.TTL)
		require.False(t, gone.Valid())
		for _, lk := range kept {
			require.True(t, lk.Valid())
			testenv.Release(t, lk)
		}
		close(hang)
	})
}

func TestAcquireLogsFailuresOncePerMinute(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log testenv.LogBuffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		holder := testenv.Acquire(t, l, "held")
		behind := testenv.Wait(t, w.Direct(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))), "held")
		time.Sleep(5 * time.Minute)
		require.Empty(t, log.String(), "contention is not a failure")
		testenv.Release(t, holder)
		testenv.Release(t, behind.Lock(t))

		loading := w.Proxy.On(redistest.Cmd("SET", "EVALSHA", "EVAL"),
			redistest.ReplyError("LOADING Redis is loading the dataset in memory"))
		first, second := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "m")
		time.Sleep(5*time.Minute + 30*time.Second)
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		require.GreaterOrEqual(t, len(lines), 5)
		require.LessOrEqual(t, len(lines), 6)
		for _, line := range lines {
			require.Contains(t, line, "LOADING")
			require.Regexp(t, `tries=[1-9]\d+`, line, "all that failed since the last line")
		}
		loading.Off()
		testenv.Release(t, first.Lock(t))
		testenv.Release(t, second.Lock(t))
	})
}

type handler struct {
	slog.Handler
	f func()
}

func (h handler) Enabled(context.Context, slog.Level) bool { return true }

func (h handler) Handle(context.Context, slog.Record) error {
	h.f()
	return nil
}

func TestLogHandlerMayCallValid(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var lk *lock.Lock
		asked := make(chan bool, 1)
		l := w.Locker(t, lock.WithLogger(slog.New(handler{slog.DiscardHandler, func() { asked <- lk.Valid() }})))
		lk = testenv.Acquire(t, l, "n")
		w.Proxy.RefuseAll()
		require.False(t, <-asked)
		w.Proxy.Heal()
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

func TestWaitAwaitsObserverOfVariant(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		var events atomic.Int32
		observed := l.With(lock.WithObserver(func(lock.Event) {
			time.Sleep(time.Second)
			events.Add(1)
		}))
		require.NoError(t, observed.Do(t.Context(), "n", succeed))
		require.NoError(t, l.Wait(t.Context()))
		require.EqualValues(t, 2, events.Load())
	})
}
