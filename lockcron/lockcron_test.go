package lockcron_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

const (
	// childEnv makes the test binary run a scheduler. Its value is the address
	// of Redis, followed by "locker" or "elector".
	childEnv = "LOCKCRON_TEST"
	period   = 500 * time.Millisecond
	periods  = 8
)

func TestMain(m *testing.M) {
	if text := os.Getenv(childEnv); text != "" {
		if err := runScheduler(strings.Fields(text)); err != nil {
			panic(err)
		}
		os.Exit(0)
	}
	os.Exit(redistest.Main(m))
}

// runScheduler runs a job once per period, and counts the runs in Redis.
func runScheduler(args []string) error {
	rdb := redis.NewClient(&redis.Options{Addr: args[0]})
	defer rdb.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	l := lock.New(rdb, lock.WithMinHold(period/2))
	var options []gocron.SchedulerOption
	if args[1] == "elector" {
		options = append(options, gocron.WithDistributedElector(lockcron.Campaign(ctx, lock.New(rdb), "cron")))
	}
	s, err := lockcron.NewScheduler(l, options...)
	if err != nil {
		return err
	}
	job := func() {
		at := time.Now().Round(period).UnixMilli()
		rdb.HIncrBy(ctx, args[1], fmt.Sprint(at), 1)
	}
	first := time.Now().Truncate(time.Second).Add(2 * time.Second) // usually the same in all processes
	_, err = s.NewJob(gocron.DurationJob(period), gocron.NewTask(job),
		gocron.WithName("job"), gocron.WithStartAt(gocron.WithStartDateTime(first)))
	if err != nil {
		return err
	}
	s.Start()
	time.Sleep(time.Until(first.Add(periods*period - period/2)))
	if err := s.Shutdown(); err != nil {
		return err
	}
	cancel()
	return l.Wait(context.Background())
}

func TestSchedulersRunJobOncePerPeriod(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	exe, err := os.Executable()
	require.NoError(t, err)
	var all sync.WaitGroup
	for _, mode := range []string{"locker", "elector"} {
		for range 3 {
			c := exec.Command(exe)
			c.Env = append(os.Environ(), childEnv+"="+server.Addr()+" "+mode)
			all.Go(func() {
				if out, err := c.CombinedOutput(); err != nil {
					t.Errorf("%v: %s", err, out)
				}
			})
		}
	}
	all.Wait()
	for _, mode := range []string{"locker", "elector"} {
		runs := rdb.HGetAll(t.Context(), mode).Val()
		require.GreaterOrEqual(t, len(runs), periods/2, mode)
		for at, n := range runs {
			require.Equal(t, "1", n, "%s: at %s, of %v", mode, at, runs)
		}
	}
}

type panicHook struct{ redis.Hook }

func (panicHook) DialHook(n redis.DialHook) redis.DialHook { return n }

func (panicHook) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(context.Context, redis.Cmder) error { panic("hook") }
}

func (panicHook) ProcessPipelineHook(n redis.ProcessPipelineHook) redis.ProcessPipelineHook { return n }

func TestCampaignSurvivesHookPanic(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer rdb.Close()
	rdb.AddHook(panicHook{})
	e := lockcron.Campaign(t.Context(), lock.New(rdb), "n")
	require.Eventually(t, func() bool {
		return strings.Contains(e.IsLeader(t.Context()).Error(), "panic: hook")
	}, 10*time.Second, time.Millisecond)
}

func TestIsLeaderOmitsStaleFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		m.Fail(1, driver.Permanent(errors.New("NOPERM for a moment")))
		l := lock.NewWithStore(m)
		ctx, cancel := context.WithCancel(t.Context())
		e := lockcron.Campaign(ctx, l, "n")
		synctest.Wait()
		require.ErrorContains(t, e.IsLeader(ctx), "NOPERM")
		time.Sleep(5 * time.Second)
		require.NoError(t, e.IsLeader(ctx))
		m.Take("n", time.Hour)
		time.Sleep(time.Minute)
		require.ErrorContains(t, e.IsLeader(ctx), "another")
		cancel()
		synctest.Wait()
		require.NoError(t, l.Wait(t.Context()))
	})
}
