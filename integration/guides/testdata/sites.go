package guides

// This file starts the servers for each section of docs/production.md and docs/replication.md.

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// tag puts a key on the shard that has the strict Locker's keys.
const tag = "{app}"

// site is a deployment of Redis.
type site struct {
	addrs     []string          // for clients
	primary   *redistest.Server // has the keys with the tag
	replica   *redistest.Server // of primary, or nil
	third     *redistest.Server // another replica, which is never promoted, or nil
	servers   []*redistest.Server
	sentinels []*redistest.Server

	failPrimary func() // silences its machine, after which replica takes over
	moveAddress func() // leads new connections to replica; only for a managed primary
	addReplica  func() // attaches one to the new primary, if there is no third server
}

// sites are keyed by the headings of the page.
var sites = map[string]func(*testing.T) site{
	"One server":                       oneServer,
	"A managed primary with a replica": managed,
	"Sentinel":                         sentinel,
	"Cluster":                          cluster,
}

func oneServer(t *testing.T) site {
	server := redistest.Start(t, redistest.Redis7)
	return site{addrs: []string{server.Addr()}, primary: server, servers: []*redistest.Server{server}}
}

// managedFailover is the longest failover that the page allows for.
const managedFailover = 8 * time.Second

// managed has an endpoint that leads new connections to the current primary.
// Open connections stay with the old one, as after a change of a DNS record.
func managed(t *testing.T) site {
	primary := redistest.Start(t, redistest.Redis7)
	replica := primary.StartReplica(t)
	var current atomic.Pointer[redistest.Server]
	current.Store(primary)
	endpoint := redistest.NewProxy(t, func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", current.Load().Addr())
	})
	return site{
		addrs: []string{endpoint.Listen(t)}, primary: primary, replica: replica,
		servers: []*redistest.Server{primary, replica},
		failPrimary: func() {
			primary.Pause()
			time.Sleep(managedFailover)
			enter(t, replica, "REPLICAOF NO ONE")
			current.Store(replica)
		},
		moveAddress: func() { current.Store(replica) },
		addReplica:  func() { replica.StartReplica(t) },
	}
}

func sentinel(t *testing.T) site {
	s := redistest.StartSentinels(t, 3)
	primary, replica := s.Primary(t), s.Replica(t)
	// That leaves one candidate, so that no split vote delays the failover.
	enter(t, s.All[2], "SENTINEL SET main quorum 3")
	host, port, _ := net.SplitHostPort(primary.Addr())
	third := redistest.Start(t, redistest.Redis7, "--replica-priority", "0", "--replicaof", host+" "+port)
	return site{
		addrs: s.Addrs(), primary: primary, replica: replica, third: third,
		servers: []*redistest.Server{primary, replica, third}, sentinels: s.All,
		failPrimary: func() {
			primary.Silence(t)
			s.All[1].Silence(t) // it shares the machine
		},
	}
}

// leaveOneCandidate lets only the first Sentinel start a failover, so that no split vote delays it.
func leaveOneCandidate(t *testing.T, sentinels []*redistest.Server) {
	for _, voter := range sentinels[1:] {
		enter(t, voter, "SENTINEL SET main quorum 4")
	}
}

func cluster(t *testing.T) site {
	c := redistest.StartCluster(t, redistest.Redis7, 3)
	owner, err := c.Client(t).MasterForKey(t.Context(), tag)
	require.NoError(t, err)
	primary := c.Servers[slices.Index(c.Addrs(), owner.Options().Addr)]
	replica, third := c.StartReplica(t, primary), c.StartReplica(t, primary)
	enter(t, third, "CONFIG SET cluster-replica-no-failover yes")
	return site{
		addrs: c.Addrs(), primary: primary, replica: replica, third: third,
		servers:     append([]*redistest.Server{replica, third}, c.Servers...),
		failPrimary: func() { primary.Silence(t) },
	}
}

// configure sends each line to every Sentinel or to every server.
func (s site) configure(t *testing.T, commands string) {
	for line := range strings.Lines(commands) {
		targets := s.servers
		if strings.HasPrefix(line, "SENTINEL") {
			targets = s.sentinels
		}
		require.NotEmpty(t, targets, line)
		for _, server := range targets {
			enter(t, server, line)
		}
	}
}

// enter runs a line as redis-cli would.
func enter(t *testing.T, server *redistest.Server, line string) {
	t.Helper()
	var args []any
	for word := range strings.FieldsSeq(line) {
		args = append(args, word)
	}
	require.NoError(t, server.Client(t).Do(t.Context(), args...).Err(), line)
}
