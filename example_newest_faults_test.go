package lock_test

import (
	"context"
	"math/rand/v2"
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

// These tests run the example in which the newest request wins.

const (
	chatName      = "chat:7"
	chatKey       = "newest:lock:" + chatName
	interruptTime = 500 * time.Millisecond
)

// A chat is a conversation whose messages reach three processes. Its replies must not overlap.
type chat struct {
	t         *testing.T
	processes []newestWins
	replying  atomic.Int32
}

func newChat(t *testing.T, connect func() *redis.Client, opts ...lock.Option) *chat {
	c := &chat{t: t}
	for range 3 {
		rdb := connect()
		locker := lock.New(rdb, lock.WithMaxWait(15*time.Second)).With(opts...)
		t.Cleanup(func() { testenv.Settle(t, locker) })
		c.processes = append(c.processes, newestWins{rdb, locker})
	}
	return c
}

func inChat(t *testing.T, test func(t *testing.T, w *testenv.World, c *chat)) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		test(t, w, newChat(t, func() *redis.Client {
			return w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = w.Inline })
		}))
	})
}

type chatReply struct {
	started chan struct{}
	wait    func() error // returns the call's error
}

// send passes a message to a process, whose reply takes the time d.
func (c *chat) send(process int, d time.Duration) chatReply {
	started, result := make(chan struct{}), make(chan error, 1)
	go func() {
		result <- c.processes[process].do(c.t.Context(), chatName, func(ctx context.Context) error {
			assert.EqualValues(c.t, 1, c.replying.Add(1), "replies at once")
			defer c.replying.Add(-1)
			close(started)
			sched.Sleep(ctx, d)
			return context.Cause(ctx)
		})
	}()
	return chatReply{started, sync.OnceValue(func() error { return <-result })}
}

func (r chatReply) awaitStart(t *testing.T) {
	t.Helper()
	select {
	case <-r.started:
	case <-time.After(2 * time.Minute): // longer than any wait for the lock
		t.Fatal("the reply has not started: ", r.wait())
	}
}

func (r chatReply) hasStarted() bool {
	select {
	case <-r.started:
		return true
	default:
		return false
	}
}

// The longest delay is over the lifetime of the ID. The bubble fails if a goroutine is left.
func TestNewestExampleInterruptsReplyWithinHalfASecond(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, 249 * time.Millisecond, 61 * time.Second} {
		inChat(t, func(t *testing.T, w *testenv.World, c *chat) {
			w.Proxy.Latency(5 * time.Millisecond)
			first := c.send(0, time.Hour)
			first.awaitStart(t)
			time.Sleep(after)
			sent, second := time.Now(), c.send(1, time.Hour)
			second.awaitStart(t)
			require.ErrorIs(t, first.wait(), errInterrupted)
			require.Less(t, time.Since(sent), interruptTime)

			pressed := time.Now()
			testenv.Must(c.processes[2].interrupt(t.Context(), chatName))
			require.ErrorIs(t, second.wait(), errInterrupted)
			require.Less(t, time.Since(pressed), interruptTime)

			require.NoError(t, c.send(2, time.Second).wait(), "the stop button does not affect a later message")
			time.Sleep(time.Minute)
			require.Empty(t, w.Mini.Keys())
		})
	}
}

func TestNewestExampleAnswersLastOfThreeMessages(t *testing.T) {
	inChat(t, func(t *testing.T, w *testenv.World, c *chat) {
		for seed := range testenv.Scale[uint64](100, 20) {
			random := rand.New(rand.NewPCG(seed, 0))
			w.Proxy.Latency(time.Duration(random.IntN(3)) * time.Millisecond)
			var replies []chatReply
			for range 3 {
				time.Sleep(time.Duration(20+random.IntN(300)) * time.Millisecond)
				replies = append(replies, c.send(random.IntN(3), 2*time.Second))
			}
			require.NoError(t, replies[2].wait(), "seed %d", seed)
			require.ErrorIs(t, replies[0].wait(), errInterrupted, "seed %d", seed)
			require.ErrorIs(t, replies[1].wait(), errInterrupted, "seed %d", seed)
		}
	})
}

func TestNewestExampleSkipsOlderRequestThatGetsLockLast(t *testing.T) {
	inChat(t, func(t *testing.T, w *testenv.World, c *chat) {
		slow := w.Proxy.On(redistest.Arg("lock:"+chatName), redistest.HoldRequest()).Times(1)
		older := c.send(0, 0)
		slow.Wait(t, 1)
		require.NoError(t, c.send(1, 0).wait())
		slow.Release()
		require.ErrorIs(t, older.wait(), errInterrupted)
		require.False(t, older.hasStarted())
	})
}

func TestNewestExampleInterruptsWaitingRequest(t *testing.T) {
	inChat(t, func(t *testing.T, w *testenv.World, c *chat) {
		testenv.Must(w.Direct(t).TryClaim(t.Context(), chatName, "", testenv.TTL)) // a crashed holder
		older := c.send(0, 0)
		synctest.Wait()
		newer := c.send(1, 0)
		require.ErrorIs(t, older.wait(), errInterrupted)
		require.Less(t, w.Elapsed(), interruptTime)
		require.NoError(t, newer.wait())
	})
}

// The reply also outlasts its ID.
func TestNewestExampleKeepsReplyingThroughShortOutage(t *testing.T) {
	for _, begin := range outages {
		inChat(t, func(t *testing.T, w *testenv.World, c *chat) {
			reply := c.send(0, 2*time.Minute)
			reply.awaitStart(t)
			begin(w.Proxy)
			time.AfterFunc(2*time.Second, w.Proxy.Heal)
			require.NoError(t, reply.wait())
		})
	}
}

func TestNewestExampleAnswersMessageAfterRestart(t *testing.T) {
	inChat(t, func(t *testing.T, w *testenv.World, c *chat) {
		time.Sleep(time.Minute) // so that the clients are older than the restart
		first := c.send(0, time.Hour)
		first.awaitStart(t)
		w.Proxy.Cut()
		w.Mini.FlushAll()
		redistest.UptimeOf(w.Mini).Restart(redistest.LoadedNothing)
		time.Sleep(time.Second)
		sent, second := time.Now(), c.send(1, time.Second)
		require.ErrorIs(t, first.wait(), errInterrupted)
		require.Less(t, time.Since(sent), interruptTime)
		require.NoError(t, second.wait())
	})
}

func TestNewestExampleSurvivesRestartOfRealServer(t *testing.T) {
	for _, appendOnly := range []string{"yes", "no"} {
		t.Run("appendonly="+appendOnly, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Redis7, "--appendonly", appendOnly, "--appendfsync", "always")
			c := newChat(t, func() *redis.Client { return server.Client(t) }, lock.WithMaxWait(time.Minute))
			first := c.send(0, time.Hour)
			first.awaitStart(t)
			time.Sleep(2 * time.Second) // a younger Locker would take the restart for a first start
			server.Restart(t)
			second := c.send(1, time.Hour)
			second.awaitStart(t)
			require.Error(t, first.wait())
			require.NoError(t, c.send(2, 0).wait())
			require.ErrorIs(t, second.wait(), errInterrupted)
			require.Positive(t, server.Client(t).PTTL(t.Context(), chatKey).Val())
		})
	}
}
