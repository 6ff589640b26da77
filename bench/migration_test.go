package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// These tests run the deployments in docs/migration.md, with old and new processes
// competing for one lock. When the new code follows the guide, holders never overlap. As
// a control, they must overlap when it does not.

// New code that follows the guide. The control is the peer us, which locks the default
// key.
const (
	atOldKey     = "lock at the old key"
	atRueidisKey = "lock at rueidislock's key"
)

// Old code that peers.go lacks.
const (
	byRedisPy   = "redis-py"
	byThreeKeys = "rueidislock with three keys"
	onOneNode   = "redislock on the first node"
)

// programs are what a child of this binary can run. redis-py needs a Python process
// instead.
var programs = map[string]func(urls string, contextTimeout bool) *session{
	byRedislock: redislocks(oldPause),
	byRedsync:   openRedsync,
	byHand:      openRetryingRaw,
	byRueidis:   rueidislocks(ttl),
	byThreeKeys: openThreeKeys,
	onOneNode: func(urls string, contextTimeout bool) *session {
		return redislocks(oldPause)(firstOf(urls), contextTimeout)
	},

	us:           ours(),
	atOldKey:     ours(lock.WithPollers(), lock.WithKey(func(name string) string { return name })),
	atRueidisKey: ours(lock.WithPollers(), lock.WithKey(func(name string) string { return "rueidislock:0:" + name })),
}

// oldPause is the retry interval for old code that has no default.
const oldPause = 20 * time.Millisecond

func TestMigrationWithSharedKey(t *testing.T) {
	for _, c := range []struct {
		old, guided string
		nodes       int
	}{
		{byRedislock, atOldKey, 1},
		{byRedsync, atOldKey, 1},
		{byRedsync, atOldKey, 3},
		{byHand, atOldKey, 1},
		{byRedisPy, atOldKey, 1},
		{byRueidis, atRueidisKey, 1},
	} {
		t.Run(fmt.Sprintf("%s, nodes: %d", c.old, c.nodes), func(t *testing.T) {
			t.Parallel()
			urls := startNodes(t, c.nodes)
			require.Zero(t, overlaps(t, urls, c.old, c.guided))
			require.NotZero(t, overlaps(t, urls, c.old, us), "the control found no overlap")
		})
	}
}

// Some locks have no key to share. The first deployment then nests the new lock inside
// the old one, and the second uses the new lock alone.
func TestMigrationWithNestedLocks(t *testing.T) {
	for old, nodes := range map[string]int{byThreeKeys: 1, onOneNode: 3, atOldKey: 1} {
		t.Run(old, func(t *testing.T) {
			t.Parallel()
			urls, both := startNodes(t, nodes), old+within+us
			require.Zero(t, overlaps(t, urls, old, both), "the first deployment")
			require.Zero(t, overlaps(t, urls, both, us), "the second")
			require.NotZero(t, overlaps(t, urls, old, us), "the control found no overlap")
		})
	}
}

// startNodes returns the URLs of new servers, separated by commas.
func startNodes(t *testing.T, n int) string {
	t.Helper()
	urls := make([]string, n)
	for i := range urls {
		urls[i] = "redis://" + redistest.Start(t, redistest.Redis7).Addr()
	}
	return strings.Join(urls, ",")
}

// minGrants is how often each side must acquire the lock.
const minGrants = 10

// overlaps runs two old and two new processes until each side has had minGrants, and
// returns the number of overlaps.
func overlaps(t *testing.T, urls, oldCode, newCode string) int {
	t.Helper()
	name := newName()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 2 {
		for side, program := range map[string]string{"old": oldCode, "new": newCode} {
			cmd := command(ctx, t, program, urls, name, side)
			require.NoError(t, cmd.Start())
			t.Cleanup(func() { _ = cmd.Wait() }) // stop kills it, so the error means nothing
		}
	}

	var seen struct {
		Old      int `redis:"old"`
		New      int `redis:"new"`
		Overlaps int `redis:"overlaps"`
	}
	rdb := openStats(urls)
	defer rdb.Close()
	require.Eventually(t, func() bool {
		err := rdb.HGetAll(ctx, statsKey(name)).Scan(&seen)
		return err == nil && min(seen.Old, seen.New) >= minGrants
	}, time.Minute, 20*time.Millisecond, "one side is starved")
	t.Logf("%s: %d grants; %s: %d grants; overlaps: %d", oldCode, seen.Old, newCode, seen.New, seen.Overlaps)
	return seen.Overlaps
}

// command returns a process that runs a program. A Go program runs in this binary: see TestMain.
func command(ctx context.Context, t *testing.T, program, urls, name, side string) *exec.Cmd {
	t.Helper()
	argv := []string{must(os.Executable()), asOneProcess, program, urls, name, side}
	if program == byRedisPy {
		argv = []string{redistest.RedisPy(t), "-c", redisPy, urls, name, statsKey(name)}
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	return cmd
}

// asOneProcess is the argument that makes this binary run oneProcess with the remaining
// arguments. See TestMain.
const asOneProcess = "one-process"

// oneProcess is the body of a competing process. The test kills it, but the loop is
// finite in case the test is killed first.
func oneProcess(program, urls, name, side string) {
	ctx := context.Background()
	s, rdb := openProgram(program, urls), openStats(urls)
	for range 10_000 {
		held := must(s.acquire(ctx, name))
		check(visit(ctx, rdb, statsKey(name), side))
		check(held.Release(ctx))
		time.Sleep(rand.N(40 * time.Millisecond)) // leave the lock free at times, for clients that poll
	}
}

// statsKey returns the key of a hash in which processes count entries and exits. It is in
// Redis so that any language can use it.
func statsKey(name string) string { return name + ":book" }

func openStats(urls string) *redis.Client { return goRedis(firstOf(urls), true) }

func firstOf(urls string) string {
	first, _, _ := strings.Cut(urls, ",")
	return first
}

// visit runs a short critical section, and counts an overlap if another process is in it.
func visit(ctx context.Context, rdb *redis.Client, stats, side string) error {
	inside, err := rdb.HIncrBy(ctx, stats, "inside", 1).Result()
	if err != nil {
		return err
	}
	if inside > 1 {
		rdb.HIncrBy(ctx, stats, "overlaps", 1)
	}
	time.Sleep(5 * time.Millisecond)
	rdb.HIncrBy(ctx, stats, side, 1)
	return rdb.HIncrBy(ctx, stats, "inside", -1).Err()
}

// redisPy is oneProcess with redis-py's Lock.
const redisPy = `
import random, sys, time, redis
url, name, book = sys.argv[1:]
rdb = redis.Redis.from_url(url)
for _ in range(10000):
    with rdb.lock(name, timeout=10):
        if rdb.hincrby(book, "inside", 1) > 1:
            rdb.hincrby(book, "overlaps", 1)
        time.sleep(0.005)
        rdb.hincrby(book, "old", 1)
        rdb.hincrby(book, "inside", -1)
    time.sleep(random.uniform(0, 0.04))
`

// openRetryingRaw is a hand-written lock that retries until it succeeds.
func openRetryingRaw(url string, contextTimeout bool) *session {
	rdb := goRedis(url, contextTimeout)
	acquire := func(ctx context.Context, name string) (releaser, error) {
		held := rawLock{rdb, name, uuid.New().String()}
		for {
			if err := held.acquire(ctx); err == nil || ctx.Err() != nil {
				return held, err
			}
			time.Sleep(oldPause)
		}
	}
	return &session{acquire: acquire, close: func() { _ = rdb.Close() }}
}

// openThreeKeys is rueidislock with its default majority: a holder has two of three keys.
func openThreeKeys(url string, _ bool) *session {
	l := must(rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: must(rueidis.ParseURL(url)), KeyValidity: ttl,
		TryNextAfter: time.Second, // see rueidislocks
	}))
	return &session{
		acquire: func(ctx context.Context, name string) (releaser, error) {
			_, cancel, err := l.WithContext(ctx, name)
			return rueidisCancel(cancel), err
		},
		close: l.Close,
	}
}

// within joins the names of two programs, to nest the second's lock inside the first's.
const within = ", and within it "

// openProgram returns a session for a program, which may be nested.
func openProgram(program, urls string) *session {
	first, second, two := strings.Cut(program, within)
	outer := programs[first](urls, true)
	if !two {
		return outer
	}
	inner := programs[second](urls, true)
	return &session{acquire: func(ctx context.Context, name string) (releaser, error) {
		held, err := outer.acquire(ctx, name)
		if err != nil {
			return nil, err
		}
		heldToo, err := inner.acquire(ctx, name)
		return nested{held, heldToo}, err
	}}
}

// nested is an outer and an inner lock.
type nested [2]releaser

func (n nested) Release(ctx context.Context) error {
	return errors.Join(n[1].Release(ctx), n[0].Release(ctx))
}
