package worker

import (
	"context"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/loopback"
)

// ClientOptions holds the go-redis options that decide which connection or server gets a
// command, and whether it is sent again. Each field sets the option of the same name, so the
// zero value selects the defaults.
type ClientOptions struct {
	Protocol         int
	MaxRetries       int
	PoolFIFO         bool
	MinIdleConns     int
	PipelinePoolSize int
	ConnMaxLifetime  time.Duration
	ClientSideCache  bool

	// These apply only with Config.Cluster or Config.Sentinel.
	ReadOnly       bool // only with Config.Cluster
	RouteByLatency bool
	RouteRandomly  bool
}

// DrawClientOptions returns the options that a seed stands for.
func DrawClientOptions(seed uint64) ClientOptions {
	rng := rand.New(rand.NewPCG(seed, seed))
	o := ClientOptions{
		Protocol:         oneOf(rng, 2, 3),
		MaxRetries:       oneOf(rng, -1, 0, 10),
		PoolFIFO:         oneOf(rng, false, true),
		MinIdleConns:     oneOf(rng, 0, 0, 4),
		PipelinePoolSize: oneOf(rng, 0, 0, 2, -1),
		ConnMaxLifetime:  oneOf(rng, 0, 0, 300*time.Millisecond),
	}
	o.ClientSideCache = o.Protocol == 3 && oneOf(rng, false, true)
	*oneOf(rng, new(bool), &o.ReadOnly, &o.RouteByLatency, &o.RouteRandomly) = true
	return o
}

func oneOf[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

// remoteAddr is reserved for documentation, and is never dialed.
const remoteAddr = "192.0.2.1:6379"

// makeRemote makes a client's server seem to be on another machine.
func makeRemote(o *redis.Options) {
	addr, dialer := o.Addr, &net.Dialer{Timeout: o.DialTimeout}
	o.Addr = remoteAddr
	o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dialer.DialContext(ctx, network, addr)
	}
}

func (c *Config) client(rec *history.Recorder) redis.UniversalClient {
	var drawn ClientOptions
	if c.DrawClient {
		drawn = DrawClientOptions(c.Seed)
	}
	o := &redis.UniversalOptions{
		Addrs: strings.Split(c.Addr, ","), ContextTimeoutEnabled: !c.Plain,
		DialTimeout: 500 * time.Millisecond, MinRetryBackoff: -1,
		PoolSize: c.Pool, MaxActiveConns: c.Pool, PoolTimeout: 100 * time.Millisecond, DB: c.DB,

		Protocol: drawn.Protocol, MaxRetries: drawn.MaxRetries, PoolFIFO: drawn.PoolFIFO,
		MinIdleConns: drawn.MinIdleConns, PipelinePoolSize: drawn.PipelinePoolSize,
		ConnMaxLifetime: drawn.ConnMaxLifetime,
		RouteByLatency:  drawn.RouteByLatency, RouteRandomly: drawn.RouteRandomly,
	}
	if drawn.ClientSideCache {
		o.ClientSideCacheConfig = &redis.ClientSideCacheConfig{}
	}
	if c.Cluster || c.Sentinel != "" { // as docs/replication.md advises, for a silent machine
		o.Dialer, o.DialTimeout = (&net.Dialer{Timeout: o.DialTimeout}).DialContext, 0
		o.ReadTimeout, o.DialerRetries, o.MaxRetries = time.Second, 1, -1
	}
	switch {
	case c.Cluster:
		o.ReadOnly = drawn.ReadOnly
		return redis.NewClusterClient(o.Cluster())
	case c.Sentinel != "":
		o.MasterName = c.Sentinel
		rdb := redis.NewUniversalClient(o) // a cluster client, if it routes reads to replicas
		if plain, ok := rdb.(*redis.Client); ok {
			loopback.SetSentinels(plain, o.Addrs) // or a fault could begin in the new servers' pause
		}
		return rdb
	default:
		simple := o.Simple()
		if c.Remote {
			makeRemote(simple)
		}
		if c.Breaker {
			simple.Limiter = breaker{rec: rec}
		}
		return redis.NewClient(simple)
	}
}
