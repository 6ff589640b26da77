package redistest

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

// slotCount is the number of hash slots of every cluster.
const slotCount = 16384

// Cluster is a Redis Cluster of primaries without replicas, each with an equal range of slots.
type Cluster struct {
	// Servers holds the nodes in slot order.
	Servers []*Server
}

// StartCluster runs a cluster until the test ends. It takes about two seconds,
// because a new node waits that long before it serves requests.
func StartCluster(tb testing.TB, kind Kind, primaries int) *Cluster {
	tb.Helper()
	c := &Cluster{}
	for range primaries {
		c.Servers = append(c.Servers, StartNode(tb, kind))
	}
	if err := c.form(); err != nil {
		tb.Fatal("redistest: cluster:", err)
	}
	return c
}

// StartNode runs a server that may become a node of a cluster.
func StartNode(tb testing.TB, kind Kind) *Server {
	tb.Helper()
	return Start(tb, kind, nodeArgs...)
}

var nodeArgs = []string{
	"--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1", "--cluster-node-timeout", "2000",
	"--cluster-migration-barrier", "2", // or a second replica may move to a primary that has none
}

// form joins the nodes into a cluster, and waits until all of them are ready.
func (c *Cluster) form() error {
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	for i, s := range c.Servers {
		if err := c.join(ctx, i, s); err != nil {
			return err
		}
	}
	for _, s := range c.Servers {
		if err := poll(ctx, func() error { return c.checkReady(ctx, s) }); err != nil {
			return err
		}
	}
	return nil
}

// join assigns the ith node its slots and introduces it to the first.
func (c *Cluster) join(ctx context.Context, i int, s *Server) error {
	n := len(c.Servers)
	first, last := i*slotCount/n, (i+1)*slotCount/n-1
	add := []any{"CLUSTER", "ADDSLOTS"} // Redis 6.2 has no ADDSLOTSRANGE
	for slot := first; slot <= last; slot++ {
		add = append(add, slot)
	}
	if err := s.do(ctx, add...); err != nil {
		return err
	}
	if err := s.do(ctx, "CLUSTER", "SET-CONFIG-EPOCH", i+1); err != nil {
		return err
	}
	if i == 0 {
		return nil
	}
	host, port, _ := net.SplitHostPort(s.addr)
	return c.Servers[0].do(ctx, "CLUSTER", "MEET", host, port, s.BusPort())
}

// checkReady returns nil if s knows all other nodes and all slots.
func (c *Cluster) checkReady(ctx context.Context, s *Server) error {
	info, err := s.text(ctx, "CLUSTER", "INFO")
	if err != nil {
		return err
	}
	known := "cluster_known_nodes:" + strconv.Itoa(len(c.Servers)) + "\r"
	if !strings.Contains(info, "cluster_state:ok") || !strings.Contains(info, known) {
		return fmt.Errorf("%s is not ready:\n%s", s.addr, info)
	}
	return nil
}

// BusPort returns the cluster bus port of a server started by StartNode.
func (s *Server) BusPort() string {
	if s.Kind == Redis6 {
		port, _ := strconv.Atoi(s.arg("--port"))
		return strconv.Itoa(port + 10000)
	}
	return s.arg("--cluster-port")
}

// Addrs returns the addresses of all nodes.
func (c *Cluster) Addrs() []string {
	addrs := make([]string, 0, len(c.Servers))
	for _, s := range c.Servers {
		addrs = append(addrs, s.addr)
	}
	return addrs
}

// Client returns a client that is closed when the test ends.
func (c *Cluster) Client(tb testing.TB, opts ...func(*redis.ClusterOptions)) *redis.ClusterClient {
	tb.Helper()
	o := &redis.ClusterOptions{Addrs: c.Addrs()}
	for _, opt := range opts {
		opt(o)
	}
	client := redis.NewClusterClient(o)
	tb.Cleanup(func() { _ = client.Close() })
	return client
}
