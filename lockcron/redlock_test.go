package lockcron_test

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/redlock"
)

// A voter is a process that has a link of its own to each node of a Redlock.
type voter struct {
	*lockcron.Scheduler
	links []*redistest.Proxy
}

// beforeVote runs test in virtual time, a second before a job is due for the second time in n processes.
func beforeVote(t *testing.T, n int, test func(*testing.T, *world, []voter)) {
	synctest.Test(t, func(t *testing.T) {
		w, voters := newWorld(t, nil), make([]voter, n)
		w.servers = []*crashable{newCrashable(t), newCrashable(t), newCrashable(t)}
		for i := range voters {
			m := &voters[i]
			var nodes []redis.UniversalClient
			for node, server := range w.servers {
				link := redistest.ProxyMini(t, server.mini)
				link.Latency(time.Millisecond)
				m.links = append(m.links, link)
				nodes = append(nodes, link.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("node:", node) }))
			}
			l := redlock.New(nodes, lock.WithLogger(slog.New(slog.DiscardHandler)))
			m.Scheduler = w.scheduler(l)
			w.add(m, minutely, "job", time.Second)
			w.add(m, w.at(time.Duration(i+1)*time.Second), fmt.Sprint("warm-up ", i), 0) // loads the scripts
		}
		w.sleepUntil(119 * time.Second)
		require.Len(t, w.runs("job"), 1)
		test(t, w, voters)
	})
}

// arriveLate lets the other processes' first votes reach nodes before that of m.
func (m voter) arriveLate(nodes ...int) {
	for _, i := range nodes {
		m.links[i].On(redistest.Any(), redistest.DelayRequest(2*time.Millisecond)).Times(1)
	}
}

// Each process gets one node.
func TestSchedulerLosesNoRunToSplitVote(t *testing.T) {
	beforeVote(t, 3, func(t *testing.T, w *world, m []voter) {
		m[0].arriveLate(1, 2)
		m[1].arriveLate(0, 2)
		m[2].arriveLate(0, 1)
		w.sleepUntil(150 * time.Second)
		require.Len(t, w.runs("job"), 2)
		require.Less(t, w.runs("job")[1], 121*time.Second, "it has needed the retry window")
	})
}

// The first process gets all nodes, but stops before it learns of that.
func TestSchedulerLogsRunLostToShutdownDuringVote(t *testing.T) {
	beforeVote(t, 2, func(t *testing.T, w *world, m []voter) {
		logged := captureLog(t)
		m[1].arriveLate(0, 1, 2)
		for _, link := range m[0].links {
			link.On(redistest.Any(), redistest.DelayReply(100*time.Millisecond))
		}
		w.sleepUntil(120*time.Second + 50*time.Millisecond)
		require.NoError(t, m[0].StopJobs())
		w.sleepUntil(170 * time.Second)
		require.Len(t, w.runs("job"), 1)
		require.Regexp(t, "skipping a scheduled run.*job.*context canceled", logged.String())
	})
}

// The first process gets all nodes, but no reply during its whole retry window.
func TestSchedulerLogsRunLostToTimeouts(t *testing.T) {
	beforeVote(t, 2, func(t *testing.T, w *world, m []voter) {
		logged := captureLog(t)
		m[1].arriveLate(0, 1, 2)
		for _, link := range m[0].links {
			link.On(redistest.Any(), redistest.SwallowReply())
		}
		w.sleepUntil(170 * time.Second)
		require.Len(t, w.runs("job"), 1)
		require.Regexp(t, "skipping a scheduled run.*job.*quorum", logged.String())
	})
}
