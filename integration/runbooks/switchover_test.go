package runbooks

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// The exit statuses of the script.
const (
	switched = iota
	notSwitched
	unfinished
)

// procedure is a command of the page, and the deployment that it is for.
type procedure struct {
	command string // a part of its line
	start   func(*testing.T, redistest.Kind) *site
}

var (
	standalone  = procedure{"standalone", standaloneSite}
	sentinel    = procedure{"sentinel", sentinelSite}
	coordinated = procedure{"COORDINATED", sentinelSite}
	cluster     = procedure{"CLUSTER", clusterSite}

	redisAndValkey = []redistest.Kind{redistest.Redis7, redistest.Valkey9}
)

// each runs a test on each kind of server, with and without WithReplicas. The
// service must keep its locks, and the servers their settings.
func (p procedure) each(t *testing.T, kinds []redistest.Kind, test func(*site)) {
	for _, kind := range kinds {
		for _, replicas := range []int{0, 2} {
			t.Run(fmt.Sprintf("%s/%s/replicas=%d", p.command, kind, replicas), func(t *testing.T) {
				t.Parallel()
				s := p.start(t, kind)
				settings, requireNoLoss := s.settings(), s.startService(lock.WithReplicas(replicas))
				test(s)
				requireNoLoss()
				require.Equal(t, settings, s.settings())
			})
		}
	}
}

func (p procedure) requireSwitch(s *site) {
	s.t.Helper()
	s.run(p.command, switched)
	require.Equal(s.t, "0", s.info(s.awaitNewPrimary(), "sync_full"), "full resynchronizations")
}

func TestSwitchoverKeepsLocks(t *testing.T) {
	standalone.each(t, redistest.Kinds(), standalone.requireSwitch)
	sentinel.each(t, redistest.Kinds(), sentinel.requireSwitch)
	coordinated.each(t, []redistest.Kind{redistest.Valkey9}, coordinated.requireSwitch)
	cluster.each(t, redisAndValkey, cluster.requireSwitch)
}

func TestSwitchoverRefusesStalledReplica(t *testing.T) {
	for _, p := range []procedure{standalone, sentinel} {
		p.each(t, redisAndValkey, func(s *site) {
			s.servers[1].Pause()
			defer s.servers[1].Resume()
			require.Contains(s.t, s.run(p.command, notSwitched), s.servers[1].Addr()+" is unreachable or behind")
		})
	}
}

// The replica that is to take over stalls after the script has checked it.
func TestSwitchoverGivesUpOnStalledSuccessor(t *testing.T) {
	for command, p := range map[string]procedure{"FAILOVER TO": standalone, "SENTINEL FAILOVER": sentinel} {
		p.each(t, redisAndValkey, func(s *site) {
			s.stallAt(command, s.servers[1])
			require.Contains(s.t, s.run(p.command, notSwitched), "run REPLICAOF 127.0.0.1 "+port(s.servers[0]))
			s.do(s.servers[0], "SET", "writable", "")
			s.servers[1].Resume()
			s.do(s.servers[1], "PING") // it may first act on its promotion
			s.do(s.servers[1], "REPLICAOF", "127.0.0.1", port(s.servers[0]))
		})
	}
}

// On an idle primary, a stalled replica has caught up, so TIMEOUT does not apply.
func TestSwitchoverAbortsStalledHandshake(t *testing.T) {
	t.Parallel()
	s := standaloneSite(t, redistest.Redis7)
	primary := s.servers[0]
	s.do(primary, "CONFIG", "SET", "repl-ping-replica-period", 3600)
	s.do(primary, "ACL", "SETUSER", "default", "-wait") // the script's WAIT would put the replica behind
	s.await(func(c *assert.CollectT) {
		for _, replica := range []string{"slave0", "slave1"} {
			require.Contains(c, s.info(primary, replica), "offset="+s.info(primary, "master_repl_offset")+",")
		}
	})
	s.stallAt("FAILOVER TO", s.servers[1])
	s.run(standalone.command, notSwitched)
	s.do(primary, "SET", "writable", "")
}

// The other replica stalls at that moment.
func TestSwitchoverPassesOverStalledReplica(t *testing.T) {
	for command, p := range map[string]procedure{"FAILOVER TO": standalone, "SENTINEL FAILOVER": sentinel} {
		p.each(t, redisAndValkey, func(s *site) {
			s.stallAt(command, s.servers[2])
			require.Contains(s.t, s.run(p.command, switched), "warning: run REPLICAOF")
			s.servers[2].Resume()
			s.do(s.servers[2], "REPLICAOF", "127.0.0.1", port(s.servers[1]))
			s.awaitNewPrimary()
		})
	}
	cluster.each(t, redisAndValkey, func(s *site) {
		s.servers[2].Pause()
		s.run(cluster.command, switched)
		promoted := func() bool { return s.info(s.servers[1], "role") == "master" }
		require.Eventually(s.t, promoted, 30*time.Second, 100*time.Millisecond)
		s.servers[2].Resume()
		s.awaitNewPrimary()
	})
}

func TestSwitchoverEndsPauseIfReplicaStalls(t *testing.T) {
	sentinel.each(t, []redistest.Kind{redistest.Redis7}, func(s *site) {
		s.stallAt("CLIENT PAUSE", s.servers[1])
		defer s.servers[1].Resume()
		s.run(sentinel.command, notSwitched)
	})
}

func TestSwitchoverEndsPauseIfSentinelRefuses(t *testing.T) {
	sentinel.each(t, []redistest.Kind{redistest.Redis7}, func(s *site) {
		s.do(s.sentinels[0], "ACL", "SETUSER", "default", "-sentinel|failover")
		require.Contains(s.t, s.run(sentinel.command, notSwitched), "NOPERM")
	})
}

func TestSwitchoverOutlivesItsTerminal(t *testing.T) {
	sentinel.each(t, []redistest.Kind{redistest.Redis7}, func(s *site) {
		s.before("SENTINEL FAILOVER", "kill -HUP $OPERATOR")
		sentinel.requireSwitch(s)
	})
}

func TestSwitchoverIgnoresKeyboardSignals(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	s.before("SENTINEL FAILOVER", "for signal in INT QUIT TSTP; do kill -$signal $OPERATOR; done")
	sentinel.requireSwitch(s)
}

// The script's clock jumps as if the script had been suspended.
func TestSwitchoverNoticesThatItWasSuspended(t *testing.T) {
	for _, c := range []struct {
		before          string
		seconds, status int
		warns           bool
	}{
		{"CLIENT PAUSE", 30, switched, false}, {"CLIENT PAUSE", 40, notSwitched, false},
		{"SENTINEL FAILOVER", 45, switched, false}, {"SENTINEL FAILOVER", 60, switched, true},
	} {
		t.Run(fmt.Sprint(c.seconds, " s before ", c.before), func(t *testing.T) {
			t.Parallel()
			s, jump := sentinelSite(t, redistest.Redis7), filepath.Join(t.TempDir(), "jump")
			s.wrapDate(fmt.Sprintf(`-d "$(cat %q 2>/dev/null || echo 0) seconds" "$1"`, jump))
			s.before(c.before, fmt.Sprintf("echo %d >%q", c.seconds, jump))
			out := s.run(sentinel.command, c.status)
			require.Equal(t, c.warns, strings.Contains(out, "writes may have been lost"))
			if c.status == notSwitched {
				s.do(s.servers[0], "SET", "writable", "")
			}
		})
	}
}

// The Sentinel may yet promote a replica, so the old primary must take no write.
func TestSwitchoverStaysPausedIfSentinelStalls(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	s.stallAt("SENTINEL FAILOVER", s.sentinels[0])
	out := s.run(sentinel.command, unfinished)
	require.Contains(t, out, "still paused")
	require.Contains(t, out, "yourself: on "+s.sentinels[0].Addr()+", SENTINEL SET main failover-timeout 180000")
	old := s.servers[0].Client(t, func(o *redis.Options) { o.ReadTimeout, o.MaxRetries = time.Second, -1 })
	require.Error(t, old.Set(t.Context(), "writable", "", 0).Err())
}

func TestSwitchoverWithPasswords(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	for _, server := range s.servers {
		s.do(server, "CONFIG", "SET", "requirepass", "for servers", "masterauth", "for servers")
		s.admins[server] = server.Client(t, func(o *redis.Options) { o.Password = "for servers" })
	}
	for _, each := range s.sentinels {
		s.do(each, "SENTINEL", "SET", redistest.SentinelName, "auth-pass", "for servers")
		s.do(each, "ACL", "SETUSER", "default", ">for sentinels")
	}
	require.Contains(t, s.run(sentinel.command, notSwitched), "NOAUTH")

	s.env = []string{"REDISCLI_AUTH=for servers", "SENTINEL_AUTH=for sentinels"}
	s.do(s.servers[0], "CONFIG", "SET", "masterauth", "")
	s.awaitSentinelLinks()
	sentinel.requireRefusal(s, "masterauth")
	s.do(s.servers[0], "CONFIG", "SET", "masterauth", "for servers")
	sentinel.requireSwitch(s)
}

// The former primary has data of its own, and none of the locks.
func TestFailbackKeepsLocks(t *testing.T) {
	t.Parallel()
	s := standaloneSite(t, redistest.Redis7)
	former := s.servers[1]
	s.do(former, "REPLICAOF", "NO", "ONE")
	s.do(former, "SET", "diverged", "")
	requireNoLoss := s.startService(lock.WithReplicas(1), lock.WithGracePeriod(10*time.Second), lock.WithClockFencing())
	require.Contains(t, s.run(standalone.command, notSwitched), "is not among the replicas")

	s.do(former, "REPLICAOF", "127.0.0.1", port(s.servers[0]))
	s.awaitReplicas(s.servers[0])
	standalone.requireSwitch(s)
	requireNoLoss()
}
