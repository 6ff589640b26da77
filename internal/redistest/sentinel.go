package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/loopback"
)

// SentinelName is the master name that [StartSentinel] configures.
const SentinelName = "main"

// Sentinel is a primary with its replicas, and the sentinels that monitor them.
type Sentinel struct {
	// Sentinel is the one that the methods query.
	Sentinel *Server
	// All holds every sentinel.
	All []*Server

	data []*Server
}

// StartSentinel runs a sentinel, a primary and a replica, all of kind [Redis7],
// until the test ends. The sentinel considers the primary down after one second
// without a reply.
func StartSentinel(tb testing.TB) *Sentinel {
	tb.Helper()
	return StartSentinels(tb, 1)
}

// StartSentinels is StartSentinel with n sentinels, a majority of which decides.
func StartSentinels(tb testing.TB, n int) *Sentinel {
	tb.Helper()
	primary := Start(tb, Redis7)
	host, port, _ := net.SplitHostPort(primary.addr)
	replica := Start(tb, Redis7, "--replicaof", host+" "+port)
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	// A sentinel that finds a replica before its link is up checks it again
	// only after ten seconds.
	if err := poll(ctx, func() error { return replica.checkReplication(ctx, "master_link_status:up") }); err != nil {
		tb.Fatal("redistest: replica:", err)
	}
	if err := poll(ctx, func() error { return primary.checkReplication(ctx, "state=online") }); err != nil {
		tb.Fatal("redistest: primary:", err)
	}
	return Monitor(tb, n, primary, replica)
}

// Monitor runs n sentinels of the primary's kind until the test ends. The
// replicas must be online.
func Monitor(tb testing.TB, n int, primary *Server, replicas ...*Server) *Sentinel {
	tb.Helper()
	s := &Sentinel{data: append([]*Server{primary}, replicas...)}
	for range n {
		s.All = append(s.All, startSentinel(tb, primary, n/2+1))
	}
	s.Sentinel = s.All[0]
	for _, sentinel := range s.All {
		await(tb, func(ctx context.Context) error { return sentinel.checkDiscovered(ctx, "REPLICAS", len(replicas)) })
		await(tb, func(ctx context.Context) error { return sentinel.checkDiscovered(ctx, "SENTINELS", n-1) })
	}
	return s
}

func startSentinel(tb testing.TB, primary *Server, quorum int) *Server {
	tb.Helper()
	host, port, _ := net.SplitHostPort(primary.addr)
	dir := tb.TempDir()
	conf := filepath.Join(dir, confFile) // the sentinel rewrites it
	text := fmt.Sprintf(`sentinel monitor %[1]s %[2]s %[3]s %[4]d
sentinel down-after-milliseconds %[1]s 1000
sentinel failover-timeout %[1]s 5000
`, SentinelName, host, port, quorum)
	if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
		tb.Fatal("redistest:", err)
	}
	return startIn(tb, primary.Kind, dir, []string{"--sentinel"})
}

// checkReplication returns nil if INFO replication contains text.
func (s *Server) checkReplication(ctx context.Context, text string) error {
	info, err := s.text(ctx, "INFO", "replication")
	if err == nil && !strings.Contains(info, text) {
		err = fmt.Errorf("%s: no %q in %s", s.addr, text, info)
	}
	return err
}

// checkDiscovered returns nil if the sentinel s has found n replicas or other
// sentinels.
func (s *Server) checkDiscovered(ctx context.Context, what string, n int) error {
	list, err := s.command(ctx, "SENTINEL", what, SentinelName).Slice()
	if err == nil && len(list) < n {
		err = fmt.Errorf("sentinel %s has found %d of %d %s", s.addr, len(list), n, what)
	}
	return err
}

// Addrs returns the addresses of all sentinels.
func (s *Sentinel) Addrs() []string {
	addrs := make([]string, len(s.All))
	for i, sentinel := range s.All {
		addrs[i] = sentinel.addr
	}
	return addrs
}

// Client returns a failover client that is closed when the test ends.
func (s *Sentinel) Client(tb testing.TB, opts ...func(*redis.FailoverOptions)) *redis.Client {
	tb.Helper()
	o := &redis.FailoverOptions{MasterName: SentinelName, SentinelAddrs: s.Addrs()}
	for _, opt := range opts {
		opt(o)
	}
	client := redis.NewFailoverClient(o)
	loopback.SetSentinels(client, o.SentinelAddrs) // or its Lockers would pause on the new servers
	tb.Cleanup(func() { _ = client.Close() })
	return client
}

// Primary returns the server that the sentinel reports as the primary.
func (s *Sentinel) Primary(tb testing.TB) *Server {
	tb.Helper()
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	primary, err := s.primary(ctx)
	if err != nil {
		tb.Fatal("redistest: sentinel:", err)
	}
	return primary
}

// Replica returns a server other than the primary.
func (s *Sentinel) Replica(tb testing.TB) *Server {
	tb.Helper()
	if s.Primary(tb) == s.data[0] {
		return s.data[1]
	}
	return s.data[0]
}

func (s *Sentinel) primary(ctx context.Context) (*Server, error) {
	at, err := s.Sentinel.command(ctx, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", SentinelName).StringSlice()
	if err != nil {
		return nil, err
	}
	for _, d := range s.data {
		if len(at) == 2 && d.addr == net.JoinHostPort(at[0], at[1]) {
			return d, nil
		}
	}
	return nil, fmt.Errorf("the sentinel reports an unknown primary at %q", at)
}

// Failover promotes the replica, and returns once both it and the sentinel
// report that. The old primary becomes a replica a little later.
func (s *Sentinel) Failover(tb testing.TB) {
	tb.Helper()
	old := s.Primary(tb)
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	request := func() error { return s.Sentinel.do(ctx, "SENTINEL", "FAILOVER", SentinelName) }
	if err := poll(ctx, request); err != nil {
		tb.Fatal("redistest: failover:", err)
	}
	if err := s.awaitNewPrimary(ctx, old); err != nil {
		tb.Fatal("redistest: failover:", err)
	}
}

// AwaitFailover waits until the sentinel has replaced old, a primary that the
// test has killed or paused.
func (s *Sentinel) AwaitFailover(tb testing.TB, old *Server) {
	tb.Helper()
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	if err := s.awaitNewPrimary(ctx, old); err != nil {
		tb.Fatal("redistest: failover:", err)
	}
}

func (s *Sentinel) awaitNewPrimary(ctx context.Context, old *Server) error {
	return poll(ctx, func() error {
		now, err := s.primary(ctx)
		if err != nil {
			return err
		}
		if now == old {
			return errors.New("the primary is still the same")
		}
		return now.checkReplication(ctx, "role:master")
	})
}
