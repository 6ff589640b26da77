//go:build linux

package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

var loading = redistest.ReplyError("LOADING Redis is loading the dataset in memory")

// requireOneRun runs the manual's crontab on three machines, and calls meanwhile.
func (s *shell) requireOneRun(addr string, meanwhile func()) {
	s.script("billing", "echo ran >>runs")
	machines := s.start(fmt.Sprintf(`for i in 1 2 3; do { %s; echo "<$?>"; } >>log 2>&1 & done; wait`, s.crontab(addr)))
	meanwhile()
	machines.exits(0)
	require.Equal(s.t, "<0>\n<0>\n<0>\n", s.read("log"), "cron would mail any other output")
	require.Equal(s.t, "ran\n", s.read("runs"))
}

func TestCrontabRunsOnceThroughRestart(t *testing.T) {
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, redistest.Redis7, "--appendonly", "yes"))
	s.server.Kill()
	s.requireOneRun(s.addr, func() {
		time.Sleep(4 * time.Second) // the length of the outage
		s.server.Restart(t)
	})
}

func TestCrontabRunsOnceThroughPause(t *testing.T) {
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.server.Pause()
	s.requireOneRun(s.addr, func() {
		time.Sleep(12 * time.Second) // the length of the outage
		s.server.Resume()
	})
}

func TestCrontabRunsOnceThroughFailover(t *testing.T) {
	s := newUnconnectedShell(t)
	sentinels := redistest.StartSentinel(t)
	sentinels.Primary(t).Kill()
	s.requireOneRun(sentinels.Sentinel.Addr()+"?master_name="+redistest.SentinelName, func() {})
}

// The outage begins after the handshake, and lasts until the library would warn of it.
func TestCrontabIsSilentWhileRedisLoads(t *testing.T) {
	s := newShell(t)
	proxy := s.proxy()
	refusals := proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), loading)
	s.requireOneRun(proxy.Listen(t), func() {
		refusals.Wait(t, 1)
		time.Sleep(12 * time.Second) // the length of the outage
		refusals.Off()
	})
}

func TestScheduledRunOutlastsGracePeriod(t *testing.T) {
	s := newShell(t)
	require.Equal(t, "ran\n", s.expect(`lock run -n --min-hold 1m --grace-period 3s j echo ran`, 0))
}

func TestScheduledRunReportsLongOutage(t *testing.T) {
	s := newShell(t)
	s.expect(`lock run -n -E 0 --min-hold 2s --grace-period 1h j true`, exitGracePeriod, "grace period")
	s.proxy().On(redistest.Cmd("SET", "EVAL", "EVALSHA"), loading)
	s.expect(`lock run -n -E 0 --min-hold 2s j true`, exitUnreachable, "LOADING")
}

// The other machines have found the lock held by then. With a TTL as long as the
// minimum hold, the key is no longer than the TTL, and needs a renewal before the start.
func TestScheduledRunStartsAfterOutageThatFollowsGrant(t *testing.T) {
	s := newShell(t)
	proxy := s.proxy()
	proxy.On(checksOtherKinds, redistest.DelayReply(2*time.Second))
	renewals := proxy.On(testenv.Renewals, loading)
	p := s.start(`lock run -n --min-hold 15s --ttl 15s j touch ran`)
	renewals.Wait(t, 1)
	time.Sleep(3 * time.Second) // longer than one Extend retries
	renewals.Off()
	p.exits(0)
	require.FileExists(t, s.path("ran"))
}

func TestScheduledRunStartsOnceThroughOutageLongerThanTTL(t *testing.T) {
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.script("billing", "echo started >>runs; read line; echo done >>runs")
	const run = `lock run -n -E 0 --min-hold 5m --ttl 2s j ./billing`
	first := s.start(run)
	s.await("runs", "started")
	s.server.Pause()
	second := s.start(run)
	time.Sleep(4 * time.Second) // the length of the outage
	s.server.Resume()
	second.exits(0)
	first.press("\n")
	first.exits(0)
	require.Equal(t, "started\ndone\n", s.read("runs"))
}

// The other machines may have started later, or have connected sooner.
func TestTimeToConnectDoesNotShortenKey(t *testing.T) {
	s := newShell(t)
	proxy := s.proxy()
	proxy.On(redistest.Cmd("HELLO"), redistest.DelayReply(time.Second)).Times(1)
	s.expect(`lock run -n --min-hold 1h j true`, 0)
	require.Positive(t, proxy.Count(redistest.Arg("120000")), "a key of two minutes")
}

func TestScheduledRunAppliesMinHoldAfterOutage(t *testing.T) {
	s := newShell(t)
	releases := s.proxy().On(testenv.Runs("hold"), loading)
	p := s.start(`lock run -n --min-hold 1h --ttl 1m j true`)
	releases.Wait(t, 1)
	time.Sleep(5 * time.Second) // longer than any other run waits before it exits
	releases.Off()
	p.exits(0)
	s.expect(`lock show j`, 0, "j is kept")

	s.proxy().On(testenv.Runs("pass"), loading) // --min-hold has passed by then
	s.expect(`lock run -n --min-hold 1s --ttl 1h k sleep 1`, 0)
}

func TestCtrlCEndsWaitForRelease(t *testing.T) {
	s := newShell(t)
	releases := s.proxy().On(testenv.Runs("hold"), loading)
	p := s.start(`lock run -n --min-hold 1h --ttl 1h j true; touch next`)
	releases.Wait(t, 1)
	p.press("\x03")
	p.exits(exitStopped)
	require.NoFileExists(t, s.path("next"))
}

func TestLateRunDoesNotBlockNextOne(t *testing.T) {
	s := newShell(t)
	proxy := s.proxy()
	proxy.On(redistest.Cmd("HELLO"), redistest.DelayReply(time.Second)).Times(1)
	delay := proxy.On(testenv.SetNX, redistest.DelayRequest(500*time.Millisecond))
	s.expect(`lock run -n --min-hold 1h j true`, 0)
	require.Positive(t, delay.Hits())
	require.Less(t, testenv.Must(s.locker().Inspect(t.Context(), "j")).Remaining, time.Hour-1400*time.Millisecond)
}

// One node is down, and another has the token of a slow vote. That vote ends while the
// run's second vote is being rolled back, because its owner took that for a holder.
func TestRunOnRedlockIsNotSkippedForSlowVote(t *testing.T) {
	for _, flags := range []string{"--min-hold 5m", ""} {
		t.Run(flags, func(t *testing.T) {
			s := newShell(t)
			free := redistest.ProxyTo(t, redistest.Start(t, redistest.Redis7).Addr())
			down := redistest.Start(t, redistest.Redis7)
			down.Kill()
			rdb, key := s.server.Client(t), s.prefix+"lock:j"
			run := fmt.Sprintf("lock -u $ADDR -u %s -u %s run -n -E 0 --ttl 2m", free.Listen(t), down.Addr())
			s.expect(run+" first true", 0) // loads the scripts
			require.NoError(t, rdb.Set(t.Context(), key, schema.NewToken(), 2*time.Minute).Err())

			rollback := free.On(testenv.Runs("pass"), redistest.HoldRequest()).Skip(1).Times(1)
			p := s.start(fmt.Sprintf(`%s %s j echo ran >log; echo "<$?>" >>log`, run, flags))
			rollback.Wait(t, 1)
			require.NoError(t, rdb.Del(t.Context(), key).Err())
			time.Sleep(200 * time.Millisecond) // makes the run's vote a slow one too
			rollback.Release()
			p.exits(0)
			want := []string{"ran\n<0>\n"}
			if flags == "" { // without a window, the time for votes may have run out
				want = append(want, fmt.Sprintf("<%d>\n", exitUnreachable))
			}
			require.Contains(t, want, s.read("log"))
		})
	}
}
