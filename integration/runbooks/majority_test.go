package runbooks

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

const (
	// These have the proportion of the 5 s and 30 s in docs/replication.md.
	downAfter = 3 * time.Second
	period    = 18 * time.Second // also the TTL

	// noPause limits the time between two grants while the primary stays.
	noPause = time.Second
	// discovery is what a client may need to find a new primary: a read and a
	// dial that time out on the old one.
	discovery = 2 * time.Second
)

// outage takes a server away, and returns a function that brings it back.
type outage func(*traffic, *redistest.Server) (end func())

func kill(tr *traffic, server *redistest.Server) func() {
	server.Kill()
	return func() { tr.restart(server) }
}

func freeze(_ *traffic, server *redistest.Server) func() {
	server.Pause()
	return server.Resume
}

// partition cuts a holder off together with the primary. Its lock must pass to
// a rival while it can still reach that server.
func partition(tr *traffic, server *redistest.Server) func() {
	t := tr.t
	if server != tr.servers[0] {
		return server.Partition(t)
	}
	dialer := net.Dialer{LocalAddr: server.Source()}
	local := server.Client(t, func(o *redis.Options) { o.Dialer = dialer.DialContext })
	lk := tr.hold(tr.majorityLocker(server.Source()), tr.lockers[0], "minority")
	heal := server.Partition(t)
	require.NoError(t, local.Set(t.Context(), prefix+"writable", "", 0).Err())
	return func() {
		tr.awaitGrant(lk.Name())
		require.Contains(t, local.Info(t.Context(), "replication").Val(), "role:master")
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		heal()
	}
}

func TestMajoritySurvivesLossOfAnyServer(t *testing.T) {
	for _, p := range []procedure{sentinel, cluster} {
		var wg sync.WaitGroup // the cases mostly wait, so -parallel should not limit them
		for name, test := range map[string]func(*traffic){
			"kill": inTurn(kill), "freeze": inTurn(freeze), "partition": inTurn(partition),
			"rolling restart": p.restartAll,
		} {
			wg.Go(func() {
				t.Run(p.command+"/"+name, func(t *testing.T) {
					redistest.Isolate(t, func() { p.underTraffic(t, test) })
				})
			})
		}
		wg.Wait()
	}
}

func (p procedure) underTraffic(t *testing.T, test func(*traffic)) {
	tr := p.startTuned(t, downAfter).startTraffic()
	test(tr)
	for _, lk := range tr.held {
		require.NoError(t, lk.Release(t.Context()))
	}
}

// startTuned starts a site that notices a failure after the given time.
func (p procedure) startTuned(t *testing.T, downAfter time.Duration) *site {
	s := p.start(t, redistest.Redis7)
	s.downAfter = downAfter
	for server := range s.admins {
		s.tune(server)
	}
	return s
}

// restart kills server if it is running, and starts it again.
func (s *site) restart(server *redistest.Server) {
	s.t.Helper()
	server.Restart(s.t)
	s.tune(server)
}

// tune sets how soon server notices a failure. It also leaves one candidate for
// each election, because a split vote can make a failover outlast the TTL.
func (s *site) tune(server *redistest.Server) {
	s.t.Helper()
	if i := slices.Index(s.sentinels, server); i >= 0 {
		s.do(server, "SENTINEL", "SET", redistest.SentinelName, "down-after-milliseconds", s.downAfter.Milliseconds())
		if i > 0 { // it still votes
			s.do(server, "SENTINEL", "SET", redistest.SentinelName, "quorum", len(s.sentinels)+1)
		}
	} else if s.nodes != nil {
		s.do(server, "CONFIG", "SET", "cluster-node-timeout", s.downAfter.Milliseconds())
		if server == s.servers[2] {
			s.do(server, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
		}
	}
}

// inTurn applies an outage to each replica, and then to the primary.
func inTurn(begin outage) func(*traffic) {
	return func(tr *traffic) {
		for _, replica := range tr.servers[1:] {
			end := begin(tr, replica)
			tr.awaitFailed(1)
			tr.checkPause("replica lost", noPause)
			end()
			tr.awaitReplicas(tr.servers[0])
			tr.awaitFailed(0)
			tr.checkPause("replica back", noPause)
		}
		end := begin(tr, tr.servers[0])
		tr.checkFailover("primary lost", time.Now())
		end()
		tr.awaitNewPrimary()
		tr.checkPause("former primary back", noPause)
	}
}

// restartAll restarts the replicas, switches over as the manual says, and
// restarts the former primary.
func (p procedure) restartAll(tr *traffic) {
	restart := func(server, primary *redistest.Server) {
		kill(tr, server)()
		tr.awaitReplicas(primary)
		tr.awaitFailed(0)
		tr.checkPause("replica restarted", noPause)
	}
	for _, replica := range tr.servers[1:] {
		restart(replica, tr.servers[0])
	}
	began := time.Now()
	out := tr.run(p.command, switched)
	// The script also spends time before and after it interrupts the primary.
	if _, rest, ok := strings.Cut(out, "writes were paused for "); ok {
		paused, err := time.ParseDuration(strings.Fields(rest)[0] + "ms")
		require.NoError(tr.t, err)
		began = time.Now().Add(-paused)
	}
	tr.checkFailover("switchover", began)
	tr.saveRoles(out)
	restart(tr.servers[0], tr.awaitNewPrimary())
}

// checkFailover checks the pause for a change of the primary.
func (tr *traffic) checkFailover(event string, began time.Time) {
	tr.t.Helper()
	tr.awaitFailover()
	failover := time.Since(began)
	tr.checkPause(fmt.Sprintf("%s, failover %.2f s", event, failover.Seconds()), failover+discovery+period)
}

// awaitFailover waits until one replica follows the other, and clients can learn
// of that.
func (s *site) awaitFailover() {
	s.t.Helper()
	s.await(func(c *assert.CollectT) {
		i := slices.IndexFunc(s.servers[1:], func(r *redistest.Server) bool { return s.info(r, "role") == "master" })
		require.NotEqual(c, -1, i, "no replica is promoted")
		primary := s.servers[1+i]
		require.Contains(c, s.info(primary, "slave0"), "state=online")
		for _, sentinel := range s.sentinels {
			require.Contains(c, s.info(sentinel, "master0"), primary.Addr())
		}
	})
}

// awaitFailed waits until the first Sentinel or node regards n replicas as down.
func (s *site) awaitFailed(n int) {
	s.t.Helper()
	s.await(func(c *assert.CollectT) {
		if s.nodes != nil {
			require.Equal(c, n, strings.Count(s.admins[s.nodes[0]].ClusterNodes(s.t.Context()).Val(), "slave,fail"))
			return
		}
		state := s.admins[s.sentinels[0]].Do(s.t.Context(), "SENTINEL", "REPLICAS", redistest.SentinelName)
		require.Equal(c, n, strings.Count(state.String(), "s_down"))
	})
}
