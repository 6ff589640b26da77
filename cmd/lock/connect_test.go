//go:build linux

package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/semaphore"
)

func TestOutputHidesPassword(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7, "--rename-command", "HELLO", ""))
	s.expect(`lock run j true`, 0)
	for line, status := range map[string]int{
		`run j true`: exitUnreachable, `doctor`: exitFailure, `--help`: 0, `man`: 0,
		`-asecret ls`: exitUsage, `--password=secret ls`: exitUsage, `$REDIS_URL ls`: exitUsage,
		`"--url $REDIS_URL" ls`: exitUsage, `--cacert $REDIS_URL ls`: exitUsage,
	} {
		require.NotContains(t, s.expect("REDIS_URL=redis://u:secret@$ADDR; lock "+line, status), "secret")
	}
	s.proxy().On(redistest.Cmd("AUTH"),
		redistest.ReplyError("ERR unknown command 'auth', with args beginning with: 'secret'"))
	out := s.expect(`lock -u :secret@${REDIS_URL#*//} run j true`, exitUnreachable, "unknown command")
	require.NotContains(t, out, "secret")
}

func TestConnectTLS(t *testing.T) {
	s := newShell(t)
	server := redistest.StartTLS(t, redistest.Redis7, "--tls-auth-clients", "yes")
	require.NoError(t, os.Mkdir(s.path("ca"), 0o700))
	s.write("ca/crt", string(server.Cert))
	s.write("key", string(server.Key))
	s.use(server.Server)
	s.env = append(s.env, "REDIS_URL="+server.TLSAddr())

	for _, trust := range []string{"--cacert ca/crt", "--cacertdir ca", "--insecure"} {
		s.expect("lock "+trust+" --cert ca/crt --key key run j true", 0)
	}
	s.expect(`lock -u rediss://$REDIS_URL run j true`, exitUnreachable, "--cacert")
	s.expect(`lock --cacert ca/crt run j true`, exitUnreachable, "--cert and --key")
	s.expect(`lock --cacert ca/crt --sni other run j true`, exitUnreachable, "--sni")
	for _, url := range []string{"rediss://$REDIS_URL", "rediss://$REDIS_URL?tls_verify_node_host=true"} {
		s.expect("lock --cluster -u "+url+" --cacert ca/crt --cert ca/crt --key key ls",
			exitUnreachable, "omit --cluster")
		s.expect("lock --cluster -u "+url+" ls", exitUnreachable, "--cacert")
	}
	s.expect(`lock --cacert key ls`, exitUsage, "no PEM certificate")
	s.expect(`lock ls`, exitUnreachable, "--tls")
}

// sentinelForm is the sample URL in the advice for Sentinel.
const sentinelForm = "'redis://HOST:PORT?master_name=NAME&addr=HOST:PORT&password=PASSWORD'"

func TestConnectSentinel(t *testing.T) {
	s := newShell(t)
	s.expect(`lock -u $ADDR?master_name=m run j true`, exitUnreachable, "not a Sentinel")
	s.use(redistest.StartSentinel(t).Sentinel)
	s.expect(`lock -u $ADDR?master_name=`+redistest.SentinelName+` run j true`, 0)
	s.expect(`lock -u $ADDR?master_name=m run j true`, exitUnreachable, `not know master_name "m"`)
	s.expect(`lock run j true`, exitUnreachable, "?master_name=")
	s.expect(`lock doctor`, exitFailure, sentinelForm)
}

func TestConnectCluster(t *testing.T) {
	s := newShell(t)
	s.expect(`lock --cluster run j true`, exitUnreachable, "omit --cluster")
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	s.use(cluster.Servers[0])
	l := lock.New(cluster.Client(t), lock.WithPrefix(s.prefix))
	sem := semaphore.New(cluster.Client(t), 2, lock.WithPrefix(s.prefix))
	var plain []*lock.Lock
	for _, name := range []string{"{a}", "{b}", "{c}"} { // one on each node
		plain = append(plain, s.hold(l, name))
		s.hold(sem, name)
		s.expect("lock run -n "+name+" true", exitHeld)
		s.expect("lock run -n -s "+name+" true", exitHeld, "as a plain lock")
	}
	require.Equal(t, 6, strings.Count(s.expect(`lock ls`, 0), "held"))
	for _, lk := range plain {
		require.NoError(t, lk.Release(t.Context()))
	}
	out := s.expect(`r="lock run -s"; $r {a} $r {b} $r {c} lock ls`, 0, "{c} is also in use as a semaphore")
	require.Equal(t, 3, strings.Count(out, "held(read)"))
	s.expect(`lock doctor`, exitFailure, "--cluster")
	s.expect(`lock doctor --cluster`, 0, append(cluster.Addrs(), "may route", "no hash tag")...)
	s.expect(`lock doctor --cluster --prefix {a}:`, 0, "the server supports WithGracePeriod")
	s.expect(`lock run -n --grace-period 1h j true`, exitUsage, "--prefix '{app}:'")
	s.expect(`lock run -n --grace-period 1h --prefix {$LOCK_PREFIX} j true`, exitGracePeriod)
}

func TestConnectRedlockWithSilentNode(t *testing.T) {
	s := newShell(t)
	s.proxy().Silence()
	cmd := "lock -u $REDIS_URL -u $ADDR -u " + redistest.Start(t, redistest.Redis7).Addr()
	s.expect(cmd+" run j "+cmd+" show j", 0, "j is held", "node 2: held")
	s.expect(cmd+" run --shared j true", exitUsage, "a Redlock has no read-write locks")
}

// outages are the ways in which one node of several can fail to reply.
var outages = map[string]func(*redistest.Server, testing.TB){
	"hung":   func(s *redistest.Server, _ testing.TB) { s.Pause() },
	"silent": (*redistest.Server).Silence,
}

func TestConnectSkipsDeadSentinel(t *testing.T) {
	for name, begin := range outages {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			sentinels := redistest.StartSentinels(t, 3)
			begin(sentinels.All[0], t)
			addrs := sentinels.Addrs()
			cmd := "lock -u '" + addrs[0] + "?master_name=main&addr=" + addrs[1] + "&addr=" + addrs[2] + "'"
			s.expect(cmd+" run -n j true", 0)
			s.expect(cmd+" run --wait 15s j "+cmd+" ls", 0, "held")
		})
	}
}

func TestConnectSkipsDeadSeeds(t *testing.T) {
	for name, begin := range outages {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			dead := []*redistest.Server{redistest.Start(t, redistest.Redis7), redistest.Start(t, redistest.Redis7)}
			for _, server := range dead {
				begin(server, t)
			}
			live := redistest.SharedCluster(t).Addrs()[0]
			cmd := "lock --cluster -u '" + dead[0].Addr() + "?addr=" + dead[1].Addr() + "&addr=" + live + "'"
			s.expect(cmd+" run -n j "+cmd+" show j", 0, "j is held")
		})
	}
}

// The stall is longer than the timeouts that apply to a held lock.
func TestRunOutlastsStallInSentinelHandshake(t *testing.T) {
	s := newShell(t)
	sentinels := redistest.StartSentinel(t)
	s.use(sentinels.Sentinel)
	s.proxy().On(redistest.Cmd("SENTINEL"), redistest.DelayReply(3*time.Second)).Times(1)
	s.expect(`lock -u $REDIS_URL?master_name=main run -n --ttl 50s j true`, 0)
}

// The Sentinel in the URL is on the primary's machine. The TTL and the Sentinels' settings
// are those of docs/replication.md, and the jobs are at different points of their renewal
// cycles. One has a --grace that is 2 s above the default, which shows the margin.
func TestRunSurvivesSilentMachine(t *testing.T) {
	for name, begin := range outages {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			sentinels := redistest.StartSentinels(t, 3)
			primary, used := sentinels.Primary(t), sentinels.All[1]
			set := func(sentinel *redistest.Server, args ...any) {
				args = append([]any{"SENTINEL", "SET", redistest.SentinelName}, args...)
				require.NoError(t, sentinel.Client(t).Do(t.Context(), args...).Err())
			}
			for _, sentinel := range sentinels.All {
				set(sentinel, "down-after-milliseconds", 5000, "failover-timeout", 10000)
			}
			set(sentinels.All[2], "quorum", 3) // one candidate, so no split vote
			jobs := s.start(`run() { lock -u ` + used.Addr() + `?master_name=main run --ttl 30s "$@"; }
				run a sleep 31 & a=$!
				sleep 7
				run --grace 9.5s b sh -c 'echo ready > started; sleep 24' && wait $a`)
			s.await("started", "ready")
			primary.AwaitReplica(t)
			begin(used, t)
			begin(primary, t)
			jobs.exits(0)
		})
	}
}

// The TTL is that of docs/command.md. The jobs cover a whole renewal cycle.
func TestRunSurvivesSlowRestartUnderSentinel(t *testing.T) {
	const loadTime = 12 * time.Second
	s := newUnconnectedShell(t)
	s.skipRaceSleep()
	sentinels := redistest.StartSentinels(t, 3)
	for _, sentinel := range sentinels.All {
		require.NoError(t, sentinel.Client(t).Do(t.Context(), "SENTINEL", "SET", redistest.SentinelName,
			"down-after-milliseconds", 5000).Err())
	}
	var jobs []*session
	for i, tick := 0, time.Tick(time.Second); i < 14; i++ {
		jobs = append(jobs, s.start(fmt.Sprintf(`lock -u %s?master_name=main run --ttl 45s j%d sh -c 'read line'`,
			sentinels.Sentinel.Addr(), i)))
		<-tick
	}
	primary := sentinels.Primary(t)
	rdb := primary.Client(t)
	allHeld := func() bool { return len(rdb.Keys(t.Context(), "*lock:j*").Val()) == len(jobs) }
	require.Eventually(t, allHeld, time.Minute, 10*time.Millisecond)
	require.NoError(t, rdb.Save(t.Context()).Err()) // keeps the keys, as the append-only file would
	began := time.Now()
	finish := primary.RestartSlowly(t)
	time.Sleep(time.Until(began.Add(loadTime)))
	finish()
	time.Sleep(time.Until(began.Add(20 * time.Second))) // the oldest lease would be in its last quarter
	for _, job := range jobs {
		job.press("\n")
		job.exits(0)
	}
}
