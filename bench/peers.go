package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	zero "github.com/zeromicro/go-zero/core/stores/redis"

	"github.com/lock/lock"
	"github.com/lock/lock/redlock"
)

const ttl = 10 * time.Second // of all locks, unless a scenario overrides it

// peer is a library in one configuration. open creates one process's session. url is one
// server or, for Redlock, a comma-separated list. contextTimeout sets go-redis's
// ContextTimeoutEnabled.
type peer struct {
	name string
	open func(url string, contextTimeout bool) *session
}

// session acquires locks. Each measurement uses new names, because some leave keys
// behind.
type session struct {
	acquire func(ctx context.Context, name string) (releaser, error)
	close   func()
}

type releaser interface{ Release(context.Context) error }

func (s *session) once(ctx context.Context, name string) error {
	lk, err := s.acquire(ctx, name)
	if err != nil {
		return err
	}
	return lk.Release(ctx)
}

// Peer names, kept short because they appear in every table.
const (
	us             = "lock"
	usFenced       = "lock, fencing"
	usLinger       = "lock, `WithLinger`"
	usLingerFenced = "lock, `WithLinger`, fencing"
	usGrace        = "lock, `WithGracePeriod`"
	usReplicas     = "lock, `WithReplicas(1)`"
	usBoth         = "lock, both options"
	usMajority     = "lock, `WithGracePeriod` and `WithMajority(3)`"
	byRueidis      = "rueidislock"
	byRedislock    = "redislock"
	bySlowPolls    = "redislock, 100 ms polls"
	byMediumPolls  = "redislock, 50 ms polls"
	byFasterPolls  = "redislock, 1 ms polls"
	byFastPolls    = "redislock, 5 ms polls"
	byRedsync      = "redsync"
	byFastRedsync  = "redsync, 5 ms polls"
	byGoZero       = "go-zero"
	byHand         = "raw"
)

// waiting lists the peers that can wait for a lock.
var waiting = []peer{
	{us, ours()},
	{usFenced, ours(lock.WithFencing())},
	{byRueidis, rueidislocks(ttl)},
	{byFasterPolls, redislocks(time.Millisecond)},
	{byFastPolls, redislocks(5 * time.Millisecond)},
	{byMediumPolls, redislocks(50 * time.Millisecond)},
	{bySlowPolls, redislocks(100 * time.Millisecond)},
	{byRedsync, openRedsync},
	{byFastRedsync, redsyncs(redsync.WithRetryDelay(5 * time.Millisecond))},
}

// others lists the other libraries for uncontended measurements, where the retry policy
// does not matter.
var others = []peer{
	{byRedislock, redislocks(time.Millisecond)},
	{byRedsync, openRedsync},
	{byRueidis, rueidislocks(ttl)},
}

func peerOf(name string) peer {
	if opts, ok := durable[name]; ok {
		return peer{name, ours(opts...)}
	}
	for _, p := range slices.Concat(waiting, lingering) {
		if p.name == name {
			return p
		}
	}
	panic("no peer " + name)
}

// stalled reports whether err is a peer's timeout, as opposed to the benchmark being
// cancelled.
func stalled(ctx context.Context, err error) bool {
	return ctx.Err() == nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled))
}

// nodes returns a client for each URL.
func nodes(urls string, contextTimeout bool) (clients []redis.UniversalClient) {
	for url := range strings.SplitSeq(urls, ",") {
		clients = append(clients, goRedis(url, contextTimeout))
	}
	return clients
}

func closeAll(clients []redis.UniversalClient) {
	for _, c := range clients {
		_ = c.Close()
	}
}

// goRedis returns a client with default settings, apart from ContextTimeoutEnabled.
func goRedis(url string, contextTimeout bool) *redis.Client {
	o := must(redis.ParseURL(url))
	o.ContextTimeoutEnabled = contextTimeout
	return redis.NewClient(o)
}

func ours(opts ...lock.Option) func(string, bool) *session {
	return func(url string, contextTimeout bool) *session {
		clients := nodes(url, contextTimeout)
		return oursOn(newLocker(clients, append([]lock.Option{lock.WithTTL(ttl)}, opts...)...), clients...)
	}
}

// oursOn returns a session of l that closes the given clients when it ends.
func oursOn(l *lock.Locker, clients ...redis.UniversalClient) *session {
	return &session{
		acquire: func(ctx context.Context, name string) (releaser, error) { return l.Acquire(ctx, name) },
		close: func() {
			// Cleanups of cancelled attempts can run for a TTL. The names are never
			// reused, so don't wait for them.
			ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
			defer cancel()
			_ = l.Wait(ctx)
			closeAll(clients)
		},
	}
}

func newLocker(clients []redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	if len(clients) == 1 {
		return lock.New(clients[0], opts...)
	}
	return redlock.New(clients, opts...)
}

func redislocks(poll time.Duration) func(string, bool) *session {
	return func(url string, contextTimeout bool) *session {
		return redislockOn(goRedis(url, contextTimeout), poll)
	}
}

func redislockOn(rdb *redis.Client, poll time.Duration) *session {
	l, o := redislock.New(rdb), &redislock.Options{RetryStrategy: redislock.LinearBackoff(poll)}
	return &session{
		acquire: func(ctx context.Context, name string) (releaser, error) { return l.Obtain(ctx, name, ttl, o) },
		close:   func() { _ = rdb.Close() },
	}
}

type redsyncMutex struct{ *redsync.Mutex }

func (m redsyncMutex) Release(ctx context.Context) error {
	_, err := m.UnlockContext(ctx)
	return err
}

var openRedsync = redsyncs()

func redsyncs(opts ...redsync.Option) func(string, bool) *session {
	opts = append(opts, redsync.WithExpiry(ttl), redsync.WithTries(1<<30))
	return func(url string, contextTimeout bool) *session {
		clients := nodes(url, contextTimeout)
		var pools []redsyncredis.Pool
		for _, c := range clients {
			pools = append(pools, goredis.NewPool(c))
		}
		rs := redsync.New(pools...)
		return &session{
			acquire: func(ctx context.Context, name string) (releaser, error) {
				m := rs.NewMutex(name, opts...)
				return redsyncMutex{m}, m.LockContext(ctx)
			},
			close: func() { closeAll(clients) },
		}
	}
}

type rueidisCancel context.CancelFunc

func (c rueidisCancel) Release(context.Context) error {
	c()
	return nil
}

func rueidislocks(ttl time.Duration) func(string, bool) *session {
	return func(url string, _ bool) *session {
		o := must(rueidis.ParseURL(url))
		l := newRueidisLocker(o, ttl)
		return &session{
			acquire: func(ctx context.Context, name string) (releaser, error) {
				_, cancel, err := l.WithContext(ctx, name)
				return rueidisCancel(cancel), err
			},
			close: l.Close,
		}
	}
}

func newRueidisLocker(o rueidis.ClientOption, ttl time.Duration) rueidislock.Locker {
	return must(rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: o, KeyMajority: 1, KeyValidity: ttl, NoLoopTracking: true,
		TryNextAfter: time.Second, // after the default 20 ms, it waits for a message that never comes
	}))
}

type zeroLock struct{ *zero.RedisLock }

func (l zeroLock) Release(ctx context.Context) error {
	_, err := l.ReleaseCtx(ctx)
	return err
}

// openGoZero uses go-zero's lock, which cannot wait, on that framework's client. The
// client is go-redis with hooks, including a circuit breaker that opens under high
// concurrency.
func openGoZero(url string, _ bool) *session {
	addr := must(redis.ParseURL(url)).Addr
	store := must(zero.NewRedis(zero.RedisConf{Host: addr, Type: zero.NodeType, NonBlock: true}))
	return &session{
		acquire: func(ctx context.Context, name string) (releaser, error) {
			l := zeroLock{zero.NewRedisLock(store, name)}
			l.SetExpire(int(ttl / time.Second))
			ok, err := l.AcquireCtx(ctx)
			if err == nil && !ok {
				err = errors.New("the lock was not free")
			}
			return l, err
		},
		close: func() {}, // the client cannot be closed
	}
}

var compareAndDelete = redis.NewScript(`
if redis.call("get", KEYS[1]) == ARGV[1] then
  return redis.call("del", KEYS[1])
end
return 0`)

// rawLock is a hand-written lock, without a watchdog, a context or a deadline.
type rawLock struct {
	rdb        redis.Cmdable
	key, token string
}

func (l rawLock) acquire(ctx context.Context) error {
	ok, err := l.rdb.SetNX(ctx, l.key, l.token, ttl).Result()
	if err == nil && !ok {
		err = errors.New("the lock was not free")
	}
	return err
}

// Release deletes the key, if the token is still there.
func (l rawLock) Release(ctx context.Context) error {
	n, err := compareAndDelete.Run(ctx, l.rdb, []string{l.key}, l.token).Int()
	if err == nil && n != 1 {
		err = errors.New("the lock was not ours")
	}
	return err
}

// rawOn returns a function that acquires and releases a raw lock.
func rawOn(rdb redis.Cmdable) func(ctx context.Context, key string) error {
	return func(ctx context.Context, key string) error {
		l := rawLock{rdb, key, uuid.New().String()}
		if err := l.acquire(ctx); err != nil {
			return err
		}
		return l.Release(ctx)
	}
}

func newName() string { return "bench:" + uuid.New().String() }

// on binds once to ctx and a new name.
func on(ctx context.Context, once func(context.Context, string) error) func() error {
	name := newName()
	return func() error { return once(ctx, name) }
}

// label returns a peer's name as the docs spell it.
func label(name string) string {
	if strings.HasPrefix(name, byRedislock) {
		return "bsm/" + name
	}
	return name
}
