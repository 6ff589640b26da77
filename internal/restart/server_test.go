package restart_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// longPause outlasts a test, even on a busy machine.
var longPause = lock.WithTTL(30 * time.Second)

// A section runs fn under a lock.
type section func(ctx context.Context, name string, fn func(context.Context) error) error

// calls has every way of being granted a lock on one server. Each waits.
var calls = map[string]func(rdb redis.UniversalClient, opts ...lock.Option) section{
	"Do": func(rdb redis.UniversalClient, opts ...lock.Option) section { return lock.New(rdb, opts...).Do },
	"TryDo": func(rdb redis.UniversalClient, opts ...lock.Option) section {
		return lock.New(rdb, opts...).With(lock.WithRetryWindow(time.Minute)).TryDo
	},
	"fences": func(rdb redis.UniversalClient, opts ...lock.Option) section {
		return lock.New(rdb, opts...).With(lock.WithClockFencing()).Do
	},
	"semaphore": func(rdb redis.UniversalClient, opts ...lock.Option) section {
		return semaphore.New(rdb, 1, opts...).Do
	},
	"reader": func(rdb redis.UniversalClient, opts ...lock.Option) section {
		read, _ := rwlock.New(rdb, opts...)
		return read.Do
	},
	"writer": func(rdb redis.UniversalClient, opts ...lock.Option) section {
		_, write := rwlock.New(rdb, opts...)
		return write.Do
	},
	"DoAll": onLocker(func(ctx context.Context, l *lock.Locker, name string, fn func(context.Context) error) error {
		return l.DoAll(ctx, []string{name + "1", name + "2"}, fn)
	}),
	"Once": onLocker(func(ctx context.Context, l *lock.Locker, name string, fn func(context.Context) error) error {
		return l.Once(ctx, name, time.Minute, fn)
	}),
	"leader": onLocker(func(ctx context.Context, l *lock.Locker, name string, fn func(context.Context) error) error {
		ctx, resign := context.WithCancel(ctx)
		defer resign()
		var result error
		err := leader.Run(ctx, l, name, func(ctx context.Context) error {
			result = fn(ctx)
			resign() // or a leader that has lost the lock would run again
			return nil
		})
		if ctx.Err() != nil && result == nil && errors.Is(err, context.Canceled) {
			return nil
		}
		return errors.Join(result, err)
	}),
	"claim":              onLocker(claimWith("")),
	"claim with a token": onLocker(claimWith("mine")),
}

type lockerCall func(ctx context.Context, l *lock.Locker, name string, fn func(context.Context) error) error

func onLocker(call lockerCall) func(redis.UniversalClient, ...lock.Option) section {
	return func(rdb redis.UniversalClient, opts ...lock.Option) section {
		l := lock.New(rdb, opts...)
		return func(ctx context.Context, name string, fn func(context.Context) error) error {
			return call(ctx, l, name, fn)
		}
	}
}

// shortTTL is that of the tests which wait for a pause to end.
const shortTTL = 4 * time.Second

func claimWith(token string) lockerCall {
	return func(ctx context.Context, l *lock.Locker, name string, fn func(context.Context) error) error {
		claim, err := l.Claim(ctx, name, token, shortTTL)
		if err != nil {
			return err
		}
		held, cancel := context.WithDeadline(ctx, claim.Deadline)
		defer cancel()
		return errors.Join(fn(held), l.ReleaseClaim(ctx, name, claim.Token))
	}
}

func onServers(t *testing.T, f func(t *testing.T, kind redistest.Kind)) {
	t.Helper()
	t.Parallel()
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			f(t, kind)
		})
	}
}

// awaitInfo waits until a field of INFO is accepted.
func awaitInfo(t *testing.T, s *redistest.Server, section, field string, accept func(value string) bool) {
	t.Helper()
	rdb := s.Client(t)
	require.Eventually(t, func() bool { return accept(rdb.InfoMap(t.Context()).Item(section, field)) },
		time.Minute, 20*time.Millisecond, field)
}

// awaitUptime waits until s has run for more than the given seconds from now on. A Locker
// that is a second old can tell that the next start is a restart.
func awaitUptime(t *testing.T, s *redistest.Server, seconds int) {
	t.Helper()
	now := testenv.Must(strconv.Atoi(s.Client(t).InfoMap(t.Context()).Item("Server", "uptime_in_seconds")))
	awaitInfo(t, s, "Server", "uptime_in_seconds", func(value string) bool {
		later, _ := strconv.Atoi(value)
		return later > now+seconds
	})
}

func awaitClusterUp(t *testing.T, nodes ...*redistest.Server) {
	t.Helper()
	for _, node := range nodes {
		admin := node.Client(t)
		require.Eventually(t, func() bool {
			return strings.Contains(admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
		}, time.Minute, 20*time.Millisecond)
	}
}

func try(t *testing.T, l *lock.Locker, name string) error {
	t.Helper()
	return l.TryDo(testenv.Within(t), name, nothing)
}

func TestCrashAdmitsOneHolder(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		s := redistest.Start(t, kind)
		holders, rivals := map[string]section{}, map[string]section{}
		for name, call := range calls {
			holders[name] = call(s.Client(t), lock.WithTTL(shortTTL))
			rivals[name] = call(s.Client(t), lock.WithTTL(shortTTL))
		}
		holders["reader"], holders["writer"] = holders["writer"], holders["reader"]
		awaitUptime(t, s, 1)

		ctx, restarted := testenv.Within(t), make(chan struct{})
		var wg, holding sync.WaitGroup
		var crashed time.Time
		for name := range calls {
			held := make(chan context.Context, 1)
			holding.Add(1)
			wg.Go(func() {
				done := sync.OnceFunc(holding.Done)
				defer done()
				_ = holders[name](ctx, name, func(ctx context.Context) error {
					held <- ctx
					done()
					<-ctx.Done()
					return ctx.Err()
				})
			})
			wg.Go(func() {
				<-restarted
				assert.NoError(t, rivals[name](ctx, name, func(context.Context) error {
					assert.Greater(t, time.Since(crashed), shortTTL, name)
					if assert.Len(t, held, 1, name) {
						assert.Error(t, (<-held).Err(), "two holders of %s", name)
					}
					return nil
				}), name)
			})
		}
		holding.Wait()
		crashed = time.Now()
		s.Restart(t)
		close(restarted)
		wg.Wait()
	})
}

func TestSnapshotPausesNewLocker(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		for _, expired := range []bool{false, true} {
			s := redistest.Start(t, kind)
			admin := s.Client(t)
			require.NoError(t, admin.Set(t.Context(), "data", 1, 0).Err())
			if expired {
				require.NoError(t, admin.Expire(t.Context(), "data", shortTTL).Err())
			}
			require.NoError(t, admin.Save(t.Context()).Err())
			require.Eventually(t, func() bool { return !expired || admin.Exists(t.Context(), "data").Val() == 0 },
				time.Minute, 20*time.Millisecond)
			s.Restart(t)
			if err := try(t, lock.New(s.Client(t), longPause), "a"); kind == redistest.Redis6 {
				require.NoError(t, err, "this version does not report a snapshot")
			} else {
				require.ErrorIs(t, err, lock.ErrGracePeriod)
			}
		}
	})
}

func TestNoPauseWithoutRestart(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		rdb := redistest.Start(t, kind).Client(t)
		l := lock.New(rdb, longPause)
		require.NoError(t, try(t, l, "a"))
		require.NoError(t, rdb.Set(t.Context(), "data", 1, 0).Err())
		for _, command := range []string{"SAVE", "FLUSHALL"} {
			require.NoError(t, rdb.Do(t.Context(), command).Err())
			require.NoError(t, try(t, l, "a"), command)
		}
	})
}

func TestPauseEndsWithoutCalls(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		s := redistest.Start(t, kind)
		l := lock.New(s.Client(t), lock.WithTTL(2*time.Second))
		awaitUptime(t, s, 1)
		s.Restart(t)
		require.NoError(t, try(t, l.With(lock.WithGracePeriod(0)), "a"))
		awaitUptime(t, s, 2)
		require.NoError(t, try(t, l, "a"))
		require.ErrorIs(t, try(t, l.With(longPause), "a"), lock.ErrGracePeriod)
	})
}

func TestOnlyLoadedAppendOnlyFileAvoidsPause(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		s := redistest.Start(t, kind, "--appendonly", "yes")
		rdb := s.Client(t)
		l := lock.New(rdb, longPause)
		require.NoError(t, try(t, l, "a"))
		awaitUptime(t, s, 1)
		s.Restart(t)
		require.NoError(t, try(t, l, "a"))

		dir := rdb.ConfigGet(t.Context(), "dir").Val()["dir"]
		s.Kill()
		for _, path := range testenv.Must(filepath.Glob(filepath.Join(dir, "appendonly*"))) {
			require.NoError(t, os.RemoveAll(path)) // as in a container without a volume
		}
		s.Restart(t)
		require.ErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod)

		require.NoError(t, rdb.BgRewriteAOF(t.Context()).Err())
		awaitRewrite(t, s)
		require.ErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod, "a new file does not bring back the locks")
	})
}

func awaitRewrite(t *testing.T, s *redistest.Server) {
	t.Helper()
	awaitInfo(t, s, "Persistence", "aof_last_rewrite_time_sec", func(took string) bool { return took != "-1" })
}

func TestRewriteStartsNoPauseAndEndsNone(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		ctx := t.Context()
		s := redistest.Start(t, kind, "--appendonly", "yes")
		rdb := s.Client(t)
		l := lock.New(rdb, longPause)
		require.NoError(t, rdb.Set(ctx, "data", 1, 0).Err())
		awaitUptime(t, s, 1)
		for range 2 {
			s.Restart(t)
			require.NoError(t, rdb.BgRewriteAOF(ctx).Err())
			awaitRewrite(t, s)
		}
		if kind != redistest.Redis6 { // which does not report what it has loaded
			require.NoError(t, try(t, l, "a"))
		}

		s = redistest.Start(t, kind)
		rdb = s.Client(t)
		l = lock.New(rdb, longPause)
		require.NoError(t, rdb.Set(ctx, "data", 1, 0).Err())
		require.NoError(t, rdb.Save(ctx).Err())
		awaitUptime(t, s, 1)
		s.Restart(t)
		require.NoError(t, rdb.ConfigSet(ctx, "appendonly", "yes").Err())
		awaitRewrite(t, s)
		require.ErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod)
	})
}

func TestNoPauseOnPromotedReplica(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		primary := redistest.Start(t, kind)
		replica := primary.StartReplica(t)
		rdb := replica.Client(t)
		l := lock.New(rdb, longPause)
		require.NoError(t, primary.Client(t).Set(t.Context(), "data", 1, 0).Err())
		awaitUptime(t, replica, 1)
		replica.Restart(t)
		for _, l := range []*lock.Locker{l, l.With(lock.WithFencing())} {
			require.NotErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod, "a replica must return its own error")
		}
		awaitInfo(t, replica, "Replication", "master_link_status", func(link string) bool { return link == "up" })
		primary.AwaitReplica(t)
		require.NoError(t, rdb.Do(t.Context(), "REPLICAOF", "NO", "ONE").Err())
		require.NoError(t, try(t, l, "a"))
		require.NoError(t, try(t, lock.New(replica.Client(t, remote), longPause), "a"))
	})
}

// The primary never replies, apart from the newlines that it sends while it prepares a snapshot.
func TestPromotedServerThatCopiedNothingPauses(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		primary := redistest.Start(t, kind, "--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "600")
		host, port, _ := strings.Cut(primary.Addr(), ":")
		replica := redistest.Start(t, kind, "--replicaof", host, port)
		rdb := replica.Client(t)
		l := lock.New(rdb, longPause)
		awaitUptime(t, replica, 1)
		replica.Restart(t)
		awaitUptime(t, replica, 2)
		require.NoError(t, rdb.Do(t.Context(), "REPLICAOF", "NO", "ONE").Err())
		require.ErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod)
		require.ErrorIs(t, try(t, lock.New(replica.Client(t, remote), longPause), "a"), lock.ErrGracePeriod)
	})
}

// Redis 7 gives such a primary a second replication ID, as a promotion does.
func TestPrimaryWithReplicaPausesAfterSnapshot(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		primary := redistest.Start(t, kind)
		primary.StartReplica(t)
		rdb := primary.Client(t)
		l := lock.New(rdb, longPause)
		awaitInfo(t, primary, "Persistence", "rdb_bgsave_in_progress", func(busy string) bool { return busy == "0" })
		require.NoError(t, rdb.Save(t.Context()).Err())
		awaitUptime(t, primary, 1)
		primary.Restart(t)
		primary.AwaitReplica(t)
		require.ErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod)
	})
}

func TestSurvivingKeysWorkInPause(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		s := redistest.Start(t, kind)
		rdb, ctx := s.Client(t), testenv.Within(t)
		_, write := rwlock.New(rdb, longPause)
		var afterRestart []func()
		for _, l := range []*lock.Locker{lock.New(rdb, longPause), semaphore.New(rdb, 1, longPause), write} {
			lk := testenv.Acquire(t, l, "held")
			claim := testenv.Must(l.Claim(ctx, "claimed", "", time.Minute))
			resumed := testenv.Must(testenv.Acquire(t, l, "resumed").Handover(ctx))
			unused := testenv.Must(testenv.Acquire(t, l, "unused").Handover(ctx))
			require.NoError(t, l.Once(ctx, "done", time.Minute, nothing))
			afterRestart = append(afterRestart, func() {
				require.ErrorIs(t, try(t, l, "free"), lock.ErrGracePeriod)
				require.ErrorIs(t, try(t, l, "claimed"), lock.ErrHeld)
				require.ErrorIs(t, l.TryOnce(ctx, "done", time.Minute, nothing), lock.ErrDone)
				require.NoError(t, lk.Extend(ctx, time.Minute))
				require.NoError(t, lk.Release(ctx))
				testenv.Must(l.ExtendClaim(ctx, "claimed", claim.Token, time.Hour))
				require.NoError(t, l.ReleaseClaim(ctx, "claimed", claim.Token))
				require.NoError(t, testenv.Must(l.Resume(ctx, resumed)).Release(ctx))
				require.NoError(t, l.ReleaseTicket(ctx, unused))
				require.ErrorIs(t, try(t, l, "held"), lock.ErrGracePeriod)
			})
		}
		awaitUptime(t, s, 1)
		require.NoError(t, rdb.Save(ctx).Err())
		s.Restart(t)
		for _, f := range afterRestart {
			f()
		}
	})
}

func TestClusterPausesOnlyRestartedShard(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		c := redistest.StartCluster(t, kind, 3)
		rdb := c.Client(t)
		l := lock.New(rdb, longPause)
		awaitUptime(t, c.Servers[0], 1)
		c.Servers[0].Restart(t)
		awaitClusterUp(t, c.Servers[0])
		paused := 0
		for i := range 20 {
			name := fmt.Sprint(i)
			if testenv.Must(rdb.MasterForKey(t.Context(), l.Key(name))).Options().Addr == c.Servers[0].Addr() {
				paused++
				require.ErrorIs(t, try(t, l, name), lock.ErrGracePeriod)
				require.ErrorIs(t, try(t, l.With(lock.WithFencing()), name), lock.ErrGracePeriod)
			} else {
				require.NoError(t, try(t, l, name))
			}
		}
		require.NotZero(t, paused)
	})
}

func TestRedlockPausesAfterTwoOfThreeRestart(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		var servers []*redistest.Server
		var nodes []redis.UniversalClient
		for range 3 {
			s := redistest.Start(t, kind)
			servers, nodes = append(servers, s), append(nodes, s.Client(t))
		}
		l := redlock.New(nodes, longPause)
		awaitUptime(t, servers[0], 1)
		servers[0].Restart(t)
		require.NoError(t, try(t, l, "a"))
		servers[1].Restart(t)
		require.ErrorIs(t, try(t, l, "b"), lock.ErrGracePeriod)
		testenv.Settle(t, l)
	})
}

func TestDeniedInfoCostsOneDenialAndOneWarning(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		s := redistest.Start(t, kind)
		admin, ctx := s.Client(t), testenv.Within(t)
		for name, call := range calls {
			rdb := testenv.User(t, s, "app", "~*", "&*", "+@all", "-@dangerous")
			require.NoError(t, rdb.Ping(ctx).Err())
			require.NoError(t, admin.ACLLogReset(ctx).Err())
			var failures atomic.Int64
			rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				err := send()
				if err != nil && strings.HasPrefix(cmd.Name(), "eval") && !redis.HasErrorPrefix(err, "NOSCRIPT") {
					failures.Add(1)
				}
				return err
			}))
			var log testenv.LogBuffer
			run := call(rdb, logTo(&log))
			for i := range 50 {
				require.NoError(t, run(ctx, fmt.Sprint(name, i, ":"), nothing), name)
			}
			require.Zero(t, failures.Load(), name)
			require.Eventually(t, func() bool { return log.String() != "" }, time.Minute, time.Millisecond)
			require.Equal(t, 1, strings.Count(log.String(), "a restart of Redis can admit a second holder"), name)
			var denials int64
			for _, entry := range testenv.Must(admin.ACLLog(ctx, 100).Result()) {
				if entry.Object == "info" {
					denials += entry.Count
				}
			}
			require.Contains(t, []int64{1, 2}, denials, name) // DoAll sends two commands at once
		}
	})
}

func TestRedis6ReplicatesEffectsOfCheck(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, redistest.Redis6, "--lua-replicate-commands", "no")
	l := lock.New(s.Client(t), longPause)
	variants := []*lock.Locker{l, l.With(lock.WithFencing())}
	for _, l := range variants {
		require.NoError(t, try(t, l, "a"))
	}
	awaitUptime(t, s, 1)
	s.Restart(t)
	for _, l := range variants {
		require.ErrorIs(t, try(t, l, "a"), lock.ErrGracePeriod)
	}
}

// The hook gives each script a redis table whose replicate_commands raises an error, as on some
// compatible servers. The server never caches the original, so the text is always sent.
func TestErrorFromReplicateCommandsIsIgnored(t *testing.T) {
	const shadow = "local redis = {call = redis.call, pcall = redis.pcall, sha1hex = redis.sha1hex, " +
		"replicate_commands = function() error('unsupported') end};"
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		s := redistest.Start(t, kind)
		for name, call := range calls {
			rdb := s.Client(t)
			var shadowed atomic.Bool
			rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if cmd.Name() == "eval" {
					cmd.Args()[1] = shadow + fmt.Sprint(cmd.Args()[1])
					shadowed.Store(true)
				}
				return send()
			}))
			require.NoError(t, call(rdb)(testenv.Within(t), name, nothing), name)
			require.True(t, shadowed.Load(), name)
		}
	})
}
