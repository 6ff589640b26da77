package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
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

var timed = flag.Bool("timed", false, "also check how soon real processes rebalance")

// inVirtualTime runs test in a bubble, without the example's log.
func inVirtualTime(t *testing.T, test func(t *testing.T, w *testenv.World)) {
	defer log.SetOutput(log.Writer())
	log.SetOutput(io.Discard)
	synctest.Test(t, func(t *testing.T) { test(t, testenv.NewWorld(t, true)) })
}

// testRebalancing lets a fourth worker join, stops one worker and kills another.
func testRebalancing(t *testing.T, f *fleet, checkTimes bool) {
	rebalance := func(after string, limit time.Duration, members ...member) map[int]int {
		owners, took := f.awaitBalance(members...)
		t.Logf("balanced %v after %s", took.Round(time.Millisecond), after)
		if checkTimes {
			require.LessOrEqual(t, took, limit, after)
		}
		return owners
	}
	a, b, c := f.start(), f.start(), f.start()
	before := rebalance("the start", 5*time.Second, a, b, c)
	d := f.start()
	moved := 0
	for p, owner := range rebalance("a join", 5*time.Second, a, b, c, d) {
		if owner != before[p] {
			moved++
		}
	}
	t.Logf("%d partitions moved", moved)
	require.Less(t, moved, f.partitions/2)

	var exit sync.WaitGroup
	exit.Go(a.stop)
	rebalance("an exit", 5*time.Second, b, c, d)
	exit.Wait()
	b.kill()
	rebalance("a kill", ttl+5*time.Second, c, d)
}

func TestWorkersRebalance(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) { testRebalancing(t, goroutines(t, w, 64), true) })
}

func TestProcessesRebalance(t *testing.T) {
	for _, partitions := range []int{64, 1000} {
		t.Run(fmt.Sprint(partitions), func(t *testing.T) {
			t.Parallel()
			testRebalancing(t, processes(t, redistest.Start(t, redistest.Redis7), partitions), *timed)
		})
	}
}

// testRollingDeployment replaces four workers one by one. The fleet checks that no batch is interrupted or repeated.
func testRollingDeployment(f *fleet) {
	members := []member{f.start(), f.start(), f.start(), f.start()}
	f.awaitBalance(members...)
	for range len(members) {
		members = append(members, f.start())
		f.awaitBalance(members...)
		members[0].stop()
		members = members[1:]
		f.awaitBalance(members...)
	}
}

func TestRollingDeploymentRepeatsNoBatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) { testRollingDeployment(goroutines(t, w, 64)) })
}

func TestRollingDeploymentOfProcessesRepeatsNoBatch(t *testing.T) {
	t.Parallel()
	testRollingDeployment(processes(t, redistest.Start(t, redistest.Redis7), 64))
}

// Every heartbeat finds other members: some that do not exist, and not all of those that do.
func TestProcessesThatDisagreeAboutMembersNeverShareAPartition(t *testing.T) {
	for _, partitions := range []int{64, 1000} {
		t.Run(fmt.Sprint(partitions), func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Redis7)
			f, rdb, ctx := processes(t, server, partitions), server.Client(t), t.Context()
			members := []member{f.start(), f.start(), f.start(), f.start()}
			f.awaitBalance(members...)
			tick := time.Tick(50 * time.Millisecond)
			for range 160 {
				<-tick
				require.NoError(t, rdb.Del(ctx, membersKey).Err())
				for range rand.N(3) {
					phantom := redis.Z{Score: float64(time.Now().Unix() + 2), Member: rand.Int()}
					require.NoError(t, rdb.ZAdd(ctx, membersKey, phantom).Err())
				}
			}
			f.awaitBalance(members...)
		})
	}
}

func TestAssignIsEvenAndMovesFewPartitions(t *testing.T) {
	for _, partitions := range []int{1, 3, 64, 1000} {
		for fleet := range 20 {
			var members, before []string
			for n := 1; n <= 12; n++ {
				members = append(members, fmt.Sprint(fleet, "-", n))
				owners := assign(partitions, members)
				load, moved := map[string]int{}, 0
				for p, owner := range owners {
					require.True(t, slices.Contains(members, owner))
					load[owner]++
					if before != nil && before[p] != owner {
						moved++
					}
				}
				for _, member := range members {
					require.Less(t, math.Abs(float64(load[member])-float64(partitions)/float64(n)), 1.0)
				}
				if n >= 4 && partitions >= 64 {
					require.Less(t, moved, partitions/2)
				}
				before = owners
			}
		}
	}
}

func TestFindingMembersTakesOneCommandASecond(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := goroutines(t, w, 4)
		f.awaitBalance(f.start())
		before := w.Proxy.Count(redistest.Arg(membersKey))
		time.Sleep(time.Minute)
		require.InDelta(t, 60, w.Proxy.Count(redistest.Arg(membersKey))-before, 1)
		require.Zero(t, w.Proxy.Count(redistest.Cmd("SCAN", "KEYS")))
	})
}

func TestShortOutageMovesNoPartition(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := goroutines(t, w, 16)
		a, b := f.start(), f.start()
		time.Sleep(2 * time.Second) // the first worker learns of the second at its next heartbeat
		before, _ := f.awaitBalance(a, b)
		outage := time.Now().UnixNano()
		f.outage = true
		w.Proxy.Silence()
		time.Sleep(4 * time.Second)
		w.Proxy.Heal()
		time.Sleep(ttl)
		f.awaitBalance(a, b)
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, e := range f.events {
			require.True(t, e.at < outage || e.worker == before[e.partition], "%+v", e)
		}
	})
}

func TestExitDuringSlowHeartbeatLeavesNoMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rdb, sent := w.Proxy.Client(t), make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		rdb.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
			if cmd.Name() != "eval" {
				return send()
			}
			cancel()
			defer close(sent)
			assert.NoError(t, ctx.Err(), "a client may abandon the command, which could then follow the removal")
			return send()
		}))
		require.NoError(t, join(ctx, rdb, "a", func([]string) {}))
		<-sent
		require.Empty(t, w.Mini.Keys())
	})
}

// ownOnePartition runs a worker with one partition until the given function cancels it.
func ownOnePartition(t *testing.T, w *testenv.World, process func(stop func(), offset int64) (int64, error)) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, run(ctx, w.Client, 1, func(_ context.Context, _ int, offset int64) (int64, error) {
		return process(stop, offset)
	}))
}

const checkpointKey = "partitions:checkpoint:0"

func TestFormerOwnerCannotOverwriteCheckpoint(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ownOnePartition(t, w, func(stop func(), _ int64) (int64, error) {
			assert.NoError(t, lock.Fence(math.MaxInt64/2).Set(t.Context(), w.Client, checkpointKey, 7))
			stop()
			return 1, nil
		})
		require.Equal(t, "7", testenv.Must(w.Mini.Get(checkpointKey)))
	})
}

func TestFailedBatchIsRepeatedAndLastOneIsSaved(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var offsets []int64
		ownOnePartition(t, w, func(stop func(), offset int64) (int64, error) {
			switch offsets = append(offsets, offset); len(offsets) {
			case 2:
				return 99, errors.New("the database is down")
			case 4:
				stop()
			}
			return offset + 10, nil
		})
		require.Equal(t, []int64{0, 10, 10, 20}, offsets)
		require.Equal(t, "30", testenv.Must(w.Mini.Get(checkpointKey)))
	})
}

func TestBatchThatHangsIsStartedAgain(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var batches atomic.Int32
		ctx := testenv.CancelAfter(t, 45*time.Second, nil)
		require.NoError(t, run(ctx, w.Client, 1, func(ctx context.Context, _ int, _ int64) (int64, error) {
			batches.Add(1)
			<-ctx.Done()
			return 0, ctx.Err()
		}))
		require.EqualValues(t, 2, batches.Load())
	})
}

func TestShutdownWaitsForOneBatch(t *testing.T) {
	for duration, want := range map[time.Duration]error{
		batchTimeout - time.Millisecond: nil, batchTimeout + time.Millisecond: context.DeadlineExceeded,
	} {
		inVirtualTime(t, func(t *testing.T, w *testenv.World) {
			var results []error
			ctx := testenv.CancelAfter(t, time.Second, nil)
			require.NoError(t, run(ctx, w.Client, 1, func(ctx context.Context, _ int, offset int64) (int64, error) {
				sched.Sleep(ctx, duration)
				results = append(results, ctx.Err())
				return offset + 1, ctx.Err()
			}))
			require.Equal(t, []error{want}, results)
			require.Equal(t, min(duration, batchTimeout), w.Elapsed())
			require.Equal(t, want == nil, w.Mini.Exists(checkpointKey))
			require.False(t, w.Mini.Exists("lock:partition:0"))
		})
	}
}

func TestLostLockCancelsBatch(t *testing.T) {
	for _, stopping := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, w *testenv.World) {
			ctx, stop := context.WithCancel(t.Context())
			var cause error
			require.NoError(t, run(ctx, w.Client, 1, func(ctx context.Context, _ int, _ int64) (int64, error) {
				defer stop()
				if stopping {
					stop()
				}
				w.Mini.Del("lock:partition:0")
				<-ctx.Done()
				cause = context.Cause(ctx)
				return 0, cause
			}))
			require.ErrorIs(t, cause, lock.ErrLost)
			require.Less(t, w.Elapsed(), ttl/2)
		})
	}
}

// The manual's Lockers for a primary that can fail over have such a limit.
func TestOwnerOutwaitsLockersMaxWait(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		testenv.Must(w.Direct(t).TryClaim(t.Context(), "partition:0", "", time.Minute))
		locker := w.Locker(t, lock.WithClockFencing(), lock.WithMaxWait(time.Second))
		require.NoError(t, own(testenv.CancelAfter(t, 2*time.Minute, nil), w.Client, locker, 0, process))
		require.True(t, w.Mini.Exists(checkpointKey))
	})
}

// A copy with another value for the constant stream then shares nothing with this one.
func TestOneConstantNamesAllKeysAndLocks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var keys []string
		ownOnePartition(t, w, func(stop func(), offset int64) (int64, error) {
			if keys = w.Mini.Keys(); offset > 0 {
				stop()
			}
			return offset + 1, nil
		})
		require.Subset(t, keys, []string{"partitions:members", "lock:partition:0", checkpointKey})
		for _, key := range keys {
			require.Contains(t, key, stream)
		}
	})
	code := regexp.MustCompile(`//.*`).ReplaceAllString(string(testenv.Must(os.ReadFile("main.go"))), "")
	require.Len(t, regexp.MustCompile(`"\S*`+stream+`\S*"`).FindAllString(code, -1), 1)
}

func TestMissingPasswordIsFatal(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.RequireAuth("secret")
		require.ErrorContains(t, run(t.Context(), w.Client, 4, process), "NOAUTH")
	})
}

// Otherwise the others would keep assigning it partitions that nobody processes.
func TestWorkerThatCannotLockLeaves(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(redistest.Arg("lock:partition:3"), redistest.ReplyError("NOPERM No permissions to access a key"))
		require.ErrorContains(t, run(t.Context(), w.Client, 4, process), "NOPERM")
		require.False(t, w.Mini.Exists(membersKey))
	})
}

func TestExampleRunsAsItsCommentSays(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	for _, partitions := range []string{"", "0", "many"} {
		out, err := command(t, "example", server, partitions).CombinedOutput()
		require.Error(t, err)
		require.Contains(t, string(out), "set PARTITIONS")
	}
	cmd, rdb := command(t, "example", server, "64"), server.Client(t)
	cmd.Env = append(cmd.Env, "GODEBUG=fips140=only")
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool { return rdb.Exists(t.Context(), checkpointKey).Val() == 1 },
		time.Minute, 50*time.Millisecond)
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
	require.Zero(t, testenv.Must(rdb.Exists(t.Context(), membersKey, "lock:partition:0").Result()))
}
