package lockcron_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
)

// Redis loads a snapshot, and so pauses for 11 s. All times are in seconds.
func TestCampaignRunsJobThatIsDueInFirstPause(t *testing.T) {
	for name, c := range map[string]struct {
		starts     []int // of the processes
		redis, due int
		opts       []lock.Option
	}{
		"one process":           {starts: []int{1}, due: 8},
		"three processes":       {starts: []int{1, 1, 1}, due: 8},
		"due at once":           {starts: []int{1, 1, 1}, due: 2},
		"only the oldest knows": {starts: []int{1, 3, 4, 5, 6}, due: 2},
		"Redis is later":        {starts: []int{1, 1, 1}, redis: 4, due: 2},
		"Redis is much later":   {starts: []int{1, 1, 1}, redis: 100, due: 104},
		"WithMaxWait":           {starts: []int{1}, due: 8, opts: []lock.Option{lock.WithMaxWait(time.Second)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, logged := newCrashable(t), captureLog(t)
				go server.restart(0, c.redis, redistest.LoadedSnapshot)
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				due := gocron.OneTimeJob(gocron.OneTimeJobStartDateTime(server.began.Add(time.Duration(c.due) * time.Second)))
				var runs atomic.Int32
				var all sync.WaitGroup
				for _, start := range c.starts {
					server.sleepUntil(start)
					own := due
					if start > c.due {
						own = onTheHour
					}
					all.Go(func() {
						assert.NoError(t, schedule(ctx, server.locker(c.opts...), own, func() {
							runs.Add(1)
							assert.Equal(t, c.redis+12, server.now())
						}))
					})
				}
				all.Wait()
				require.EqualValues(t, 1, runs.Load(), logged)
				require.Contains(t, logged.String(), "starts late")
			})
		})
	}
}

// The leader is gone, and only it knew whether it had started the run.
func TestStandbyDoesNotDelayRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		captureLog(t)
		require.NoError(t, server.mini.Set("lock:cron", "leader"))
		elector := lockcron.Campaign(t.Context(), server.locker(), "cron")
		server.crash(2, 2)
		server.sleepUntil(4)
		require.Error(t, elector.IsLeader(t.Context()))
		require.Equal(t, 4, server.now())
	})
}

// The leader runs the job before it notices the restart, and the new process must not repeat it.
func TestPreviousLeaderBeatsNewProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		captureLog(t)
		previous := lockcron.Campaign(t.Context(), server.locker(), "cron")
		server.restart(100, 100, redistest.LoadedSnapshot)
		server.mini.FlushAll() // the snapshot is older than the leader
		arrival := lockcron.Campaign(t.Context(), server.locker(), "cron")
		require.Error(t, arrival.IsLeader(t.Context()))
		require.NoError(t, previous.IsLeader(t.Context()))
	})
}

func TestCampaignLogsRunThatShutdownFindsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, logged := newCrashable(t), captureLog(t)
		server.restart(0, 0, redistest.LoadedSnapshot)
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()
		now := gocron.OneTimeJob(gocron.OneTimeJobStartImmediately())
		require.NoError(t, schedule(ctx, server.locker(), now, func() { t.Error("the job ran in the pause") }))
		require.Equal(t, 7, server.now())
		require.Contains(t, logged.String(), "skipping a scheduled run")
	})
}

func TestCampaignStartsWithRealServer(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	require.NoError(t, rdb.Set(t.Context(), "data", 1, 0).Err())
	require.NoError(t, rdb.Save(t.Context()).Err())
	server.Kill()
	server.Restart(t)
	captureLog(t)
	var leaders atomic.Int32
	var all sync.WaitGroup
	for range 3 {
		elector := lockcron.Campaign(t.Context(), lock.New(server.Client(t), lock.WithTTL(6*time.Second)), "cron")
		all.Go(func() {
			if elector.IsLeader(t.Context()) == nil {
				leaders.Add(1)
			}
		})
	}
	all.Wait()
	require.EqualValues(t, 1, leaders.Load())
}
