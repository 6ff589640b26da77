// Package connect turns the global flags into Redis clients and Lockers. It parses URLs, sets up TLS,
// explains a failed handshake, and finds typing mistakes that would select the wrong server or lock.
package connect

import (
	"cmp"
	"context"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// Config holds the settings that clients and Lockers are made from.
type Config struct {
	urls                      []string
	TLS                       TLS
	Prefix                    string
	PrefixGiven, PrefixIsFlag bool // whether --prefix was given, and whether Prefix looks like an option
	Cluster                   bool // Connect also sets it if it finds a cluster node
	Keys                      bool // names are complete keys

	// These have no global flag. A subcommand that supports one declares the flag itself.
	TTL                                     time.Duration // the clients' timeouts follow from it
	Permits                                 int
	Shared, Exclusive, Semaphore, ReadWrite bool
}

// NewConfig returns the defaults, which depend on the environment.
func NewConfig() *Config { return &Config{Prefix: os.Getenv("LOCK_PREFIX"), TTL: 10 * time.Second} }

// Flags returns the flags that set c, except those of c.TLS.
func (c *Config) Flags() []cli.Flag {
	return []cli.Flag{
		cli.Func("url", "u", "URL", "Redis server; repeat for the nodes of a Redlock", func(s string) error {
			c.urls = append(c.urls, s)
			return nil
		}),
		cli.Bool(&c.Cluster, "cluster", "", "require a Redis Cluster"),
		cli.String(&c.Prefix, "prefix", "", "TEXT", "key prefix (default $LOCK_PREFIX)").Record(&c.PrefixGiven),
		cli.Bool(&c.Keys, "keys", "", "treat names as complete keys, as in WithKey"),
	}
}

// IsRedlock reports whether --url was repeated.
func (c *Config) IsRedlock() bool { return len(c.urls) > 1 }

// HasHashTag reports whether the prefix, if it is valid, puts all keys in one cluster slot.
func (c *Config) HasHashTag() bool { return strings.Contains(c.Prefix, "{") }

// Connect returns a new client for each URL, once a majority of the servers has replied. A single URL that
// turns out to be a cluster node gets a cluster client. A retry may help unless the error has an exit status.
func (c *Config) Connect(ctx context.Context) ([]redis.UniversalClient, error) {
	endpoints, err := c.Endpoints()
	if err := cmp.Or(err, c.CheckKind()); err != nil {
		return nil, err
	}
	clusterNode, err := handshakeQuorum(ctx, endpoints)
	if err != nil {
		return nil, err
	}
	if clusterNode && len(endpoints) == 1 {
		c.Cluster = true
		if endpoints, err = c.Endpoints(); err != nil {
			return nil, exit.Usagef("the server is a cluster node: %v", err)
		}
	}
	if clusterNode && len(endpoints) > 1 {
		output.Warnf("repeating --url makes a Redlock of independent servers; %s", OneURLHint)
	}
	return NewClients(endpoints), nil
}

// NewClients returns a client for each endpoint. It does no I/O.
func NewClients(endpoints []Endpoint) (clients []redis.UniversalClient) {
	for _, e := range endpoints {
		clients = append(clients, e.client())
	}
	return clients
}

// NewLocker returns a Locker of a kind. Several clients form a Redlock.
func (c *Config) NewLocker(clients []redis.UniversalClient, k Kind, extra ...lock.Option) (l *lock.Locker, err error) {
	defer func() { // the constructors panic on invalid options
		if p := recover(); p != nil {
			err = exit.Usagef("%v", p)
		}
	}()
	opts := []lock.Option{
		lock.WithOwner(lock.ProcessOwner()), lock.WithPrefix(c.Prefix), lock.WithTTL(c.TTL),
		lock.WithLogger(output.Logger(false)),
		lock.WithTimeToStop(0), // the supervisor has --grace for that
	}
	if c.Keys {
		opts = append(opts, NamesAreKeys)
	}
	opts = append(opts, extra...)
	switch {
	case len(clients) > 1:
		return redlock.New(clients, opts...), nil
	case k == Semaphore: // only acquiring needs the right number of permits
		return semaphore.New(clients[0], max(c.Permits, 1), opts...), nil
	case k == ReadWrite: // either side inspects and breaks the whole lock
		read, write := rwlock.New(clients[0], opts...)
		if c.Shared {
			return read, nil
		}
		return write, nil
	default:
		return lock.New(clients[0], opts...), nil
	}
}

// NamesAreKeys is the option that --keys sets.
var NamesAreKeys = lock.WithKey(func(name string) string { return name })
