package clienttest_test

// This file checks that a command which has had no effect follows its slot.

import (
	"context"
	"log/slog"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// miniShard is a cluster of one primary and its replica. The client has loaded the slot
// map, but has no connection.
type miniShard struct {
	primary, replica *redistest.Proxy
	rdb              *redis.ClusterClient
	promoted         atomic.Bool
	loads            atomic.Int64 // of the slot map
	outdated         atomic.Int64 // how many more maps come from the old primary
	noMap            atomic.Bool  // no node supplies a map
}

func newMiniShard(t *testing.T) *miniShard {
	t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // lets timers and dials run out
	const primary, replica = "127.0.0.1:1", "127.0.0.1:2"
	data := redistest.Mini(t)
	s := &miniShard{primary: redistest.ProxyMini(t, data), replica: redistest.ProxyMini(t, data)}
	s.rdb = redis.NewClusterClient(&redis.ClusterOptions{
		PoolSize: 1000, DialerRetries: 1, DialTimeout: 10 * time.Second,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == replica {
				return s.replica.Dial(ctx, network, addr)
			}
			return s.primary.Dial(ctx, network, addr)
		},
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			s.loads.Add(1)
			time.Sleep(time.Millisecond)
			if s.noMap.Load() {
				return nil, os.ErrDeadlineExceeded
			}
			addr := primary
			if s.promoted.Load() && s.outdated.Add(-1) < 0 {
				addr = replica
			}
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
		},
	})
	t.Cleanup(func() { _ = s.rdb.Close() })
	_, err := s.rdb.MasterForKey(t.Context(), "key")
	require.NoError(t, err)
	return s
}

// write makes a call that does not retry by itself.
func (s *miniShard) write(t *testing.T) error {
	return lock.Fence(1).Set(t.Context(), s.rdb, "key", "value")
}

func TestClusterCommandWaitsSixSecondsForDial(t *testing.T) {
	const ms = time.Millisecond
	for dial, want := range map[time.Duration]error{5900 * ms: nil, 6100 * ms: os.ErrDeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			s := newMiniShard(t)
			s.primary.Silence()
			time.AfterFunc(dial, s.primary.Heal)
			require.ErrorIs(t, s.write(t), want)
		})
	}
}

func TestClusterCommandLeavesDialAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := newMiniShard(t), time.Now()
		s.primary.Silence()
		time.AfterFunc(2*time.Second, func() { s.promoted.Store(true) })
		require.NoError(t, s.write(t))
		require.Less(t, time.Since(start), 2700*time.Millisecond)
	})
}

func TestSentCommandDoesNotFollowItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMiniShard(t)
		require.NoError(t, s.write(t))
		s.primary.On(redistest.Cmd("EVALSHA"), redistest.DropReply())
		s.promoted.Store(true)
		require.ErrorIs(t, s.write(t), lock.ErrUnknown)
		require.Zero(t, s.replica.Count(redistest.Cmd("EVAL", "EVALSHA")))
	})
}

func TestRefusedCommandsShareReloadsOfSlotMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMiniShard(t)
		s.primary.RefuseAll()
		for range 99 {
			require.ErrorIs(t, s.write(t), syscall.ECONNREFUSED)
			time.Sleep(10 * time.Millisecond)
		}
		require.LessOrEqual(t, s.loads.Load(), int64(4))

		s.promoted.Store(true)
		time.Sleep(20 * time.Millisecond)
		require.NoError(t, s.write(t), "after a second, a command waits for a reload again")
	})
}

// These are the refusals of a primary that cannot learn that it has been replaced.
var isolatedReplies = []string{
	"CLUSTERDOWN The cluster is down",
	"CLUSTERDOWN The cluster is down and only accepts read commands",
	"LOADING Redis is loading the dataset in memory",
	"NOREPLICAS Not enough good replicas to write. script: 6b985d08, on @user_script:1.",
}

func TestTryCallFailsOnceOnReplacedPrimary(t *testing.T) {
	for _, reply := range isolatedReplies {
		synctest.Test(t, func(t *testing.T) {
			s := newMiniShard(t)
			l := lock.New(s.rdb)
			s.primary.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.ReplyError(reply))
			s.promoted.Store(true)
			require.ErrorContains(t, l.TryDo(t.Context(), "n", succeed), reply)
			time.Sleep(2 * time.Millisecond) // the reload takes one
			require.NoError(t, l.TryDo(t.Context(), "n", succeed), reply)
		})
	}
}

func TestOnlyRefusalsOfReplacedPrimaryReloadSlotMap(t *testing.T) {
	reloads := map[string]int{
		testenv.OutOfMemory: 0,
		"TRYAGAIN Multiple keys request during rehashing of slot":                                0,
		"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.": 0,
		"MISCONF Errors writing to the AOF file: No space left on device":                        0,
	}
	for _, reply := range isolatedReplies {
		reloads[reply] = 4
	}
	for reply, want := range reloads {
		synctest.Test(t, func(t *testing.T) {
			s := newMiniShard(t)
			s.primary.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(reply))
			before := s.loads.Load()
			for range 195 { // for almost two seconds
				require.ErrorContains(t, s.write(t), reply)
				time.Sleep(10 * time.Millisecond)
			}
			require.EqualValues(t, want, s.loads.Load()-before, reply)
		})
	}
}

// A former primary that is loading its data supplies its outdated map whenever go-redis asks it.
// At two reloads a second, the lease would end after at most twelve.
func TestHolderOutlastsOutdatedSlotMaps(t *testing.T) {
	for _, reply := range isolatedReplies {
		synctest.Test(t, func(t *testing.T) {
			s := newMiniShard(t)
			require.NoError(t, lock.New(s.rdb).Do(t.Context(), "n", func(ctx context.Context) error {
				s.primary.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(reply))
				s.outdated.Store(12)
				s.promoted.Store(true)
				time.Sleep(2 * testenv.TTL)
				return context.Cause(ctx)
			}), reply)
		})
	}
}

// go-redis pauses between reloads only if they succeed.
func TestRefusedRenewalsShareReloadsOfSlotMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMiniShard(t)
		l := lock.New(s.rdb, lock.WithLogger(slog.New(slog.DiscardHandler)))
		for i := range 50 {
			defer testenv.Acquire(t, l, strconv.Itoa(i)).Release(t.Context())
			time.Sleep(60 * time.Millisecond)
		}
		s.primary.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(isolatedReplies[0]))
		s.noMap.Store(true)
		before := s.loads.Load()
		time.Sleep(5 * time.Second)
		require.LessOrEqual(t, s.loads.Load()-before, int64(35), "five a second, and the two of any command")
	})
}
