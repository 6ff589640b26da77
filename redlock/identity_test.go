package redlock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/redlock"
)

// aliasedStore returns a quorum whose nodes are the given servers of c, which may repeat.
func aliasedStore(t *testing.T, c *cluster, servers ...int) (driver.Store, []*link) {
	named := &cluster{}
	for _, i := range servers {
		named.nodes = append(named.nodes, c.nodes[i])
	}
	return named.store(t)
}

func TestDuplicateNodeFailsAcquire(t *testing.T) {
	for _, servers := range [][]int{{0, 0, 1}, {1, 0, 0}, {0, 1, 0}, {0, 0, 0}, {0, 1, 2, 3, 0}} {
		for _, jitter := range []time.Duration{0, time.Millisecond} {
			t.Run(fmt.Sprint(servers, jitter), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(4)
					s, links := aliasedStore(t, c, servers...)
					for _, l := range links {
						l.delay, l.jitter = time.Millisecond, jitter
					}
					_, err := s.Acquire(t.Context(), acquireRequest("T"))
					require.ErrorContains(t, err, "are the same server")
					require.True(t, driver.IsPermanent(err))
					require.NotErrorIs(t, err, lock.ErrHeld)
					_, again := s.Acquire(t.Context(), acquireRequest("U"))
					require.Equal(t, err, again)
					require.NoError(t, s.Wait(t.Context()))
					require.Equal(t, []string{"", "", "", ""}, c.holders())
				})
			})
		}
	}
}

func TestDuplicateNodeErrorNamesAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Second) })
		a, b := redistest.Mini(t), redistest.Mini(t)
		l := redlock.New([]redis.UniversalClient{
			redistest.MiniClient(t, a, withAddr(0)),
			redistest.MiniClient(t, b, withAddr(1)),
			redistest.MiniClient(t, a, withAddr(2)),
		})
		_, err := l.Acquire(timeout(t, time.Hour), "n")
		require.ErrorContains(t, err, "node 0 (127.0.0.1:6379) and node 2 (127.0.0.3:6379) are the same server")
		require.True(t, driver.IsPermanent(err))
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		settle(t, l)
		require.False(t, a.Exists("lock:n"))
		require.False(t, b.Exists("lock:n"))
	})
}

// The second address is unreachable at first. The duplicate is detected in the first vote
// that counts both.
func TestDuplicateNodeDetectedAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(2)
		s, links := aliasedStore(t, c, 0, 1, 0)
		isolate(links, 2)
		for range 3 {
			_, err := s.Acquire(t.Context(), acquireRequest("T"))
			require.NoError(t, err)
			time.Sleep(time.Second)
			_, err = s.Release(t.Context(), releaseRequest("T"))
			require.NoError(t, err)
		}
		require.False(t, redlock.NodesDistinct(s))
		isolate(links, 1)
		time.Sleep(20 * time.Second)
		_, err := s.Acquire(t.Context(), acquireRequest("U"))
		require.ErrorContains(t, err, "node 0 and node 2 are the same server")
		heal(links)
	})
}

// overrunningLink is a link that ignores the timeout of an acquire.
type overrunningLink struct{ *link }

func (s overrunningLink) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	r.Limit = time.Second
	return s.link.Acquire(ctx, r)
}

// The key expires between the two commands that set it on one server. That must not count
// as proof of two servers.
func TestDuplicateNodeDetectedDespiteExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(2)
		var stores []driver.Store
		for i, n := range []int{0, 0, 1} {
			stores = append(stores, overrunningLink{&link{
				memNode: c.nodes[n], rng: rand.New(rand.NewPCG(1, 0)),
				delay: []time.Duration{1, 30, 100}[i] * time.Millisecond,
			}})
		}
		s := redlock.NewQuorum(stores)
		short := acquireRequest("T")
		short.TTL = 10 * time.Millisecond
		_, _ = s.Acquire(t.Context(), short)
		require.NoError(t, s.Wait(t.Context()))
		time.Sleep(time.Second)
		_, err := s.Acquire(t.Context(), acquireRequest("U"))
		require.ErrorContains(t, err, "node 0 and node 1 are the same server")
		require.NoError(t, s.Wait(t.Context()))
	})
}

// A proxy sends each acquire twice, which looks like one server under two addresses.
func TestIdentityCheckToleratesDuplicatedCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for _, l := range links[:2] {
			l.duplicate = true
		}
		for _, token := range []string{"T", "U", "V"} {
			reply, err := s.Acquire(t.Context(), acquireRequest(token))
			require.NoError(t, err)
			if reply.Token != "" {
				token = reply.Token
			}
			time.Sleep(time.Second)
			_, err = s.Release(t.Context(), releaseRequest(token))
			require.NoError(t, err)
		}
		require.True(t, redlock.NodesDistinct(s))
	})
}

// wantHolderCounter is a node that counts the acquires that set WantHolder.
type wantHolderCounter struct {
	driver.Store
	mu    sync.Mutex
	count int
}

func (a *wantHolderCounter) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.WantHolder {
		a.count++
	}
	return a.Store.Acquire(ctx, r)
}

func TestIdentityCheckEndsOnceNodesAreDistinct(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		var stores []driver.Store
		for _, n := range c.nodes {
			l := &link{memNode: n, rng: rand.New(rand.NewPCG(1, 0)), delay: time.Millisecond}
			stores = append(stores, &wantHolderCounter{Store: l})
		}
		s := redlock.NewQuorum(stores)
		for i := range 10 {
			token := fmt.Sprint(i)
			_, err := s.Acquire(t.Context(), acquireRequest(token))
			require.NoError(t, err)
			_, err = s.Release(t.Context(), releaseRequest(token))
			require.NoError(t, err)
			require.NoError(t, s.Wait(t.Context()))
		}
		require.True(t, redlock.NodesDistinct(s))
		for _, a := range stores {
			require.Equal(t, 1, a.(*wantHolderCounter).count)
		}
	})
}

// If node 2 is far away, one vote waits for it. If it gets slower with every vote, three
// do.
func TestIdentityCheckDelaysFewVotes(t *testing.T) {
	for name, c := range map[string]struct {
		known bool
		delay func(vote int) time.Duration
	}{
		"far":              {true, func(int) time.Duration { return 60 * time.Millisecond }},
		"slower each vote": {false, func(vote int) time.Duration { return 10 * time.Millisecond << (2 * vote) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, links := newCluster(3).store(t)
				long := 0
				for i := range 4 {
					links[2].update(func(l *link) { l.acquireDelay = c.delay(i) })
					start, token := time.Now(), fmt.Sprint(i)
					_, err := s.Acquire(t.Context(), acquireRequest(token))
					require.NoError(t, err)
					if time.Since(start) > 5*time.Millisecond {
						long++
					}
					if i == 3 {
						require.Less(t, time.Since(start), 5*time.Millisecond)
					}
					_, err = s.Release(t.Context(), releaseRequest(token))
					require.NoError(t, err)
					require.NoError(t, s.Wait(t.Context()))
				}
				require.Equal(t, c.known, redlock.NodesDistinct(s))
				if c.known {
					require.Equal(t, 1, long)
				}
			})
		})
	}
}

// keySharer is a node that shares its keys with the other nodes on the same server.
type keySharer struct {
	*link
	server int
}

func (k *keySharer) SharesKeys(other driver.Store) bool {
	o, ok := other.(*keySharer)
	return ok && o.server == k.server
}

func TestSharesKeysIgnoresNodeOrder(t *testing.T) {
	quorumOn := func(servers ...int) driver.Store {
		stores := make([]driver.Store, len(servers))
		for i, p := range servers {
			stores[i] = &keySharer{server: p}
		}
		return redlock.NewQuorum(stores)
	}
	share := func(a, b driver.Store) bool { return a.(driver.KeySharer).SharesKeys(b) }
	require.True(t, share(quorumOn(1, 2, 3), quorumOn(3, 1, 2)))
	require.False(t, share(quorumOn(1, 2, 3), quorumOn(1, 2, 4)))
	require.False(t, share(quorumOn(1, 2, 3), quorumOn(1, 2, 3, 4, 5)))
	require.False(t, share(quorumOn(1, 2, 3), &keySharer{server: 1}))
	a, b, c := &link{}, &link{}, &link{}
	abc := redlock.NewQuorum([]driver.Store{a, b, c})
	require.True(t, share(abc, redlock.NewQuorum([]driver.Store{c, b, a})))
	require.False(t, share(abc, redlock.NewQuorum([]driver.Store{a, b, &link{}})))
}

func TestReentryDetectedAcrossLockers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes, derived []redis.UniversalClient
		for i := range 3 {
			rdb := redistest.MiniClient(t, redistest.Mini(t), withPort(7000+i))
			nodes, derived = append(nodes, rdb), append(derived, rdb.WithTimeout(time.Second))
		}
		slices.Reverse(derived)
		outer := redlock.New(nodes)
		defer func() { require.NoError(t, outer.Wait(context.Background())) }()
		require.NoError(t, outer.Do(t.Context(), "n", func(ctx context.Context) error {
			_, err := redlock.New(derived).Acquire(ctx, "n")
			require.ErrorIs(t, err, lock.ErrReentrant)
			return nil
		}))
	})
}
