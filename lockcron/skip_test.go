package lockcron_test

import (
	"context"
	"fmt"
	"log"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

var refusals = []error{&lock.GracePeriodError{Remaining: time.Minute}, lock.ErrNotReplicated}

// captureLog collects the output of slog's default logger until the test ends.
func captureLog(t *testing.T) *testenv.LogBuffer {
	out, previous := new(testenv.LogBuffer), log.Writer()
	log.SetOutput(out)
	t.Cleanup(func() { log.SetOutput(previous) })
	return out
}

func TestSchedulerLogsSkipUnlessHeld(t *testing.T) {
	store, logged := locktest.New(t), captureLog(t)
	locker := lockcron.Adapter(lock.NewWithStore(store, lock.WithRetryWindow(0)))
	store.Take("job", time.Hour)
	_, err := locker.Lock(t.Context(), "job")
	require.ErrorIs(t, err, lock.ErrHeld)
	require.Empty(t, logged.String())

	for _, refusal := range refusals {
		store.Fail(1, refusal)
		_, err := locker.Lock(t.Context(), "job")
		require.ErrorIs(t, err, refusal)
		require.Contains(t, logged.String(), refusal.Error())
	}
}

// Each process has its own work, and the name of the function that all jobs share.
func TestSchedulerLogsOneTimeJobsThatShareName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		server.proxy.Latency(time.Millisecond)
		c := &tally{t: t, length: time.Second / 4, runs: map[string]int{}}
		due := gocron.OneTimeJob(gocron.OneTimeJobStartDateTime(time.Now().Add(time.Second)))
		for process := range 2 {
			s, err := lockcron.NewScheduler(server.locker())
			require.NoError(t, err)
			for order := range 3 {
				_, err = s.NewJob(due, gocron.NewTask(c.job, fmt.Sprint(process, order)))
				require.NoError(t, err)
			}
			s.Start()
			defer func() { assert.NoError(t, s.Shutdown()) }()
		}
		server.sleepUntil(5)
		synctest.Wait()
		require.Len(t, c.runs, 3)
		require.Len(t, regexp.MustCompile("several jobs share.*gocron.WithName").FindAllString(logged.String(), -1), 2)
		require.Equal(t, 2, strings.Count(logged.String(), "another process has its name"), "not for the first job")
	})
}

func TestSchedulerLogsJobsThatShutdownFindsQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := captureLog(t)
		c := &tally{t: t, length: 4 * time.Second, runs: map[string]int{}}
		stop := startScheduler(t, lock.NewWithStore(locktest.New(t)), everyTen, c.job, []string{"a", "b", "c", "d", "e"})
		time.Sleep(15 * time.Second)
		stop()
		require.Len(t, c.runs, 2)
		require.Equal(t, 3, strings.Count(logged.String(), "skipping a scheduled run"))
	})
}

// No other process will run a job whose second this one has marked.
func TestSchedulerLogsMarkedRunThatShutdownDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, logged := locktest.New(t), captureLog(t)
		locker := lockcron.Adapter(lock.NewWithStore(store))
		require.True(t, runs(t, locker))
		store.Take("job", time.Hour)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		_, err := locker.Lock(ctx, "job")
		require.ErrorIs(t, err, context.Canceled)
		require.Contains(t, logged.String(), "skipping a scheduled run")
	})
}

func TestCampaignReportsRefusalThenLeads(t *testing.T) {
	for _, refusal := range refusals {
		synctest.Test(t, func(t *testing.T) {
			store, logged := locktest.New(t), captureLog(t)
			store.Fail(10, refusal)
			e := campaign(t, store)
			require.ErrorIs(t, e.IsLeader(t.Context()), refusal)
			require.Contains(t, logged.String(), refusal.Error())
			time.Sleep(time.Minute)
			require.NoError(t, e.IsLeader(t.Context()))
		})
	}
}

// The context is that of a start-up hook, and ends before or after the first election.
func TestEndedCampaignLogsEachSkippedRun(t *testing.T) {
	for name, c := range map[string]struct {
		lasts   time.Duration
		standby bool
	}{"already ended": {0, false}, "leader": {time.Second, false}, "standby": {time.Second, true}} {
		for _, want := range []error{context.Canceled, context.DeadlineExceeded} {
			t.Run(fmt.Sprint(name, "/", want), func(t *testing.T) {
				onRedis(t, func(t *testing.T, w *world) {
					logged := captureLog(t)
					if c.standby {
						require.NoError(t, w.servers[0].mini.Set("lock:cron", "leader"))
					}
					ctx, cancel := context.WithTimeout(t.Context(), c.lasts)
					if want == context.Canceled {
						cancel()
						ctx, cancel = context.WithCancel(t.Context())
						time.AfterFunc(c.lasts, cancel)
					}
					defer cancel()
					synctest.Wait()
					e := lockcron.Campaign(ctx, w.locker(), "cron")
					w.add(w.process(gocron.WithDistributedElector(e)), minutely, "job", 0)
					w.sleepUntil(210 * time.Second)
					require.Empty(t, w.runs("job"))
					require.Len(t, regexp.MustCompile("skipping a scheduled run.*Campaign").FindAllString(logged.String(), -1), 3)
					require.ErrorIs(t, e.IsLeader(t.Context()), want)
				})
			})
		}
	}
}

func TestCampaignShutsDownWithoutLogging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, logged := locktest.New(t), captureLog(t)
		job := func() { time.Sleep(time.Second / 2) }
		stopLeader := start(t, store, time.Second, job)
		synctest.Wait()
		stopStandby := start(t, store, time.Second, job)
		time.Sleep(2100 * time.Millisecond)
		stopStandby()
		stopLeader()
		time.Sleep(time.Minute)
		require.Empty(t, logged.String())
	})
}
