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

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// Nodes 0 and 1 take a vote whose answer gets lost, and releases are slow there.
func TestOwnVotesThatAreBeingGivenBackAreNotHeldByAnother(t *testing.T) {
	for _, slow := range []time.Duration{300 * time.Millisecond, 3 * time.Second} {
		t.Run(slow.String(), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				l := w.locker(t)
				testenv.Release(t, testenv.Acquire(t, l, "warm"))
				settle(t, l)
				for _, p := range w.proxies[:2] {
					p.On(redistest.Cmd("SET"), redistest.DropReply()).Times(1)
					p.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DelayRequest(slow)).Times(1)
				}
				for range 20 {
					lk, err := l.TryAcquire(t.Context(), "n")
					require.NotErrorIs(t, err, lock.ErrHeld, "nobody else wants it")
					if err == nil {
						testenv.Release(t, lk)
						return
					}
					time.Sleep(200 * time.Millisecond)
				}
				require.Fail(t, "it is free")
			})
		})
	}
}

// The same with a store, whose errors nobody interprets.
func TestAVoteAmongOwnLeftoversIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for _, l := range links[:2] {
			l.tune(func(l *link) { l.taking, l.giving = time.Second, 3*time.Second })
		}
		_, err := s.Acquire(t.Context(), acquireOf("first"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		for _, l := range links[:2] {
			l.tune(func(l *link) { l.taking = 0 })
		}
		time.Sleep(600 * time.Millisecond)
		require.Equal(t, []string{"first", "first", ""}, c.holders())
		_, err = s.Acquire(t.Context(), acquireOf("second"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, redlock.ErrSplit)
		require.Len(t, redlock.NodeErrors(err), 2)
		for _, l := range links {
			l.tune(func(l *link) { l.giving = 0 })
		}
		time.Sleep(3500 * time.Millisecond)
		require.Equal(t, []string{"", "", ""}, c.holders())
		_, err = s.Acquire(t.Context(), acquireOf("third"))
		require.NoError(t, err)
		_, err = s.Release(t.Context(), releaseOf("third"))
		require.NoError(t, err)
		time.Sleep(ttl)
		require.Zero(t, redlock.Given(s))
	})
}

// One node is free, one has the token of a process that died, and one is free but far away: two are free all the time.
func TestAFreeNodeThatIsFarAwayIsWaitedFor(t *testing.T) {
	for _, far := range []time.Duration{60 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond} {
		t.Run(far.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t)
				c.hold("dead", time.Hour, 1)
				links[2].tune(func(l *link) { l.least = far / 2 })
				for range 3 {
					start := time.Now()
					lk, err := l.TryAcquire(t.Context(), "n")
					require.NoError(t, err)
					require.Less(t, time.Since(start), far+5*time.Millisecond, "the first vote is kept until it is decided")
					testenv.Release(t, lk)
					settle(t, l)
				}
			})
		})
	}
}

// Node 0 is down, so that the answer of the last one does not win the vote, but tells why it is lost.
func TestANodeThatIsFarAwayIsWaitedForToTellThatTheLockIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		links[1].least, links[2].least = 30*time.Millisecond, 90*time.Millisecond
		_, err := s.Acquire(t.Context(), acquireOf("first")) // it gets to know the nodes
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = s.Release(t.Context(), releaseOf("first"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		c.hold("other", time.Hour, 1, 2)
		links[0].refusal = errRefused
		_, err = s.Acquire(t.Context(), acquireOf("second"))
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

// A node that is near as a rule does not make a contested vote wait for long when it falls silent.
func TestAContestedVoteWaitsForANodeAsLongAsItTookLately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		_, err := s.Acquire(t.Context(), acquireOf("first"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = s.Release(t.Context(), releaseOf("first"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		c.hold("other", time.Hour, 1)
		cut(links, 2)
		start := time.Now()
		_, err = s.Acquire(t.Context(), acquireOf("second"))
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Less(t, time.Since(start), 300*time.Millisecond, "node 1 says so three times")
		cut(links)
	})
}

// Nothing is known of the node at first, and after the first vote that it does not answer.
func TestAContestedVoteWaitsForASilentNodeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		c.hold("other", time.Hour, 1)
		cut(links, 2)
		start := time.Now()
		_, err := s.Acquire(t.Context(), acquireOf("T"))
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Greater(t, time.Since(start), 500*time.Millisecond)
		require.Less(t, time.Since(start), 800*time.Millisecond)
		cut(links)
	})
}

// proxied is a hook that stands for a proxy: it has the server run each command for a lock, and answers with an error of its own.
type proxied struct{ answer string }

type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

func (proxied) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p proxied) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if name := cmd.Name(); err == nil && (name == "set" || name == "eval" || name == "evalsha") {
			err = reply(p.answer)
			cmd.SetErr(err)
		}
		return err
	}
}

func (proxied) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// Two of three nodes run the command, and a proxy says that it has failed: the store of a node knows that this says nothing.
func TestVotesWithAnErrorOfAProxyAreGivenBack(t *testing.T) {
	for _, answer := range []string{"ERR Connection timed out", "upstream failure"} {
		t.Run(answer, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []redis.UniversalClient
				var servers []*miniredis.Miniredis
				for i := range 3 {
					m := redistest.Mini(t)
					rdb := redistest.MiniClient(t, m, func(o *redis.Options) { o.Addr = fmt.Sprintf("127.0.0.1:%d", 7000+i) })
					if i < 2 {
						rdb.AddHook(proxied{answer})
					}
					nodes, servers = append(nodes, rdb), append(servers, m)
				}
				l := redlock.New(nodes)
				_, err := l.TryAcquire(t.Context(), "n")
				require.Error(t, err)
				require.NotErrorIs(t, err, lock.ErrHeld)
				require.NoError(t, l.Wait(t.Context()))
				for _, m := range servers {
					require.False(t, m.Exists("lock:n"))
				}
			})
		})
	}
}

// A node that can't be dialed has got nothing: there is nothing to go on with in the background.
func TestNothingIsGivenBackWhereNothingWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, _ := c.store(t)
		c.nodes[0].crash()
		c.nodes[1].crash()
		_, err := s.Acquire(t.Context(), acquireOf("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		start := time.Now()
		require.NoError(t, s.Wait(t.Context()))
		require.Less(t, time.Since(start), 10*time.Millisecond)
	})
}

// twins is a quorum whose nodes are names of the given servers.
func twins(t *testing.T, c *cluster, servers ...int) (driver.Store, []*link) {
	named := &cluster{}
	for _, i := range servers {
		named.nodes = append(named.nodes, c.nodes[i])
	}
	return named.store(t)
}

func TestANodeNamedTwiceIsRefused(t *testing.T) {
	for _, servers := range [][]int{{0, 0, 1}, {1, 0, 0}, {0, 1, 0}, {0, 0, 0}, {0, 1, 2, 3, 0}} {
		for _, slow := range []time.Duration{0, time.Millisecond} {
			t.Run(fmt.Sprint(servers, slow), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(4)
					s, links := twins(t, c, servers...)
					for _, l := range links {
						l.least, l.slow = time.Millisecond, slow
					}
					_, err := s.Acquire(t.Context(), acquireOf("T"))
					require.ErrorContains(t, err, "are the same server")
					require.True(t, driver.IsPermanent(err))
					require.NotErrorIs(t, err, lock.ErrHeld)
					_, again := s.Acquire(t.Context(), acquireOf("U"))
					require.Equal(t, err, again)
					require.NoError(t, s.Wait(t.Context()))
					require.Equal(t, []string{"", "", "", ""}, c.holders())
				})
			})
		}
	}
}

func TestANodeNamedTwiceIsToldByItsAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Second) })
		a, b := redistest.Mini(t), redistest.Mini(t)
		l := redlock.New([]redis.UniversalClient{redistest.MiniClient(t, a, at(0)), redistest.MiniClient(t, b, at(1)), redistest.MiniClient(t, a, at(2))})
		_, err := l.Acquire(timeout(t, time.Hour), "n")
		require.ErrorContains(t, err, "node 0 (127.0.0.1:6379) and node 2 (127.0.0.3:6379) are the same server")
		require.True(t, driver.IsPermanent(err))
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		settle(t, l)
		require.False(t, a.Exists("lock:n"))
		require.False(t, b.Exists("lock:n"))
	})
}

// The third name is away at first: two votes for one server are found as soon as they are counted.
func TestANodeNamedTwiceIsFoundWhenItIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(2)
		s, links := twins(t, c, 0, 1, 0)
		cut(links, 2)
		for range 3 {
			_, err := s.Acquire(t.Context(), acquireOf("T"))
			require.NoError(t, err)
			time.Sleep(time.Second)
			_, err = s.Release(t.Context(), releaseOf("T"))
			require.NoError(t, err)
		}
		require.False(t, redlock.Known(s))
		cut(links, 1)
		time.Sleep(20 * time.Second)
		_, err := s.Acquire(t.Context(), acquireOf("U"))
		require.ErrorContains(t, err, "node 0 and node 2 are the same server")
		cut(links)
	})
}

// Each first vote at a node comes twice: that looks like a server with two names.
func TestAProxyThatSendsTwiceIsNoServerWithTwoNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for _, l := range links[:2] {
			l.twice = true
		}
		for _, token := range []string{"T", "U", "V"} {
			reply, err := s.Acquire(t.Context(), acquireOf(token))
			require.NoError(t, err)
			if reply.Token != "" {
				token = reply.Token
			}
			time.Sleep(time.Second)
			_, err = s.Release(t.Context(), releaseOf(token))
			require.NoError(t, err)
		}
		require.True(t, redlock.Known(s))
	})
}

// asked is a node that remembers which acquires asked for more than a yes.
type asked struct {
	driver.Store
	mu    sync.Mutex
	again int
}

func (a *asked) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.WantHolder {
		a.again++
	}
	return a.Store.Acquire(ctx, r)
}

func TestNodesThatAreKnownToDifferAreAskedForNoMoreThanAYes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		var stores []driver.Store
		for _, n := range c.nodes {
			stores = append(stores, &asked{Store: &link{memory: n, rnd: rand.New(rand.NewPCG(1, 0)), least: time.Millisecond}})
		}
		s := redlock.Quorum(stores)
		for i := range 10 {
			token := fmt.Sprint(i)
			_, err := s.Acquire(t.Context(), acquireOf(token))
			require.NoError(t, err)
			_, err = s.Release(t.Context(), releaseOf(token))
			require.NoError(t, err)
			require.NoError(t, s.Wait(t.Context()))
		}
		require.True(t, redlock.Known(s))
		for _, a := range stores {
			require.Equal(t, 1, a.(*asked).again)
		}
	})
}

// Node 2 is far away: one vote waits for it, and then all is known. If it is later each time three do.
func TestFewVotesWaitToTellNodesApart(t *testing.T) {
	for name, c := range map[string]struct {
		known bool
		taken func(vote int) time.Duration
	}{
		"far":        {true, func(int) time.Duration { return 60 * time.Millisecond }},
		"later each": {false, func(vote int) time.Duration { return 10 * time.Millisecond << (2 * vote) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, links := newCluster(3).store(t)
				long := 0
				for i := range 4 {
					links[2].tune(func(l *link) { l.taking = c.taken(i) })
					start, token := time.Now(), fmt.Sprint(i)
					_, err := s.Acquire(t.Context(), acquireOf(token))
					require.NoError(t, err)
					if time.Since(start) > 5*time.Millisecond {
						long++
					}
					if i == 3 {
						require.Less(t, time.Since(start), 5*time.Millisecond)
					}
					_, err = s.Release(t.Context(), releaseOf(token))
					require.NoError(t, err)
					require.NoError(t, s.Wait(t.Context()))
				}
				require.Equal(t, c.known, redlock.Known(s))
				if c.known {
					require.Equal(t, 1, long)
				}
			})
		})
	}
}

// keeper is a node that knows which others keep their keys in the same place.
type keeper struct {
	*link
	place int
}

func (k *keeper) SharesKeys(other driver.Store) bool {
	o, ok := other.(*keeper)
	return ok && o.place == k.place
}

func TestQuorumsOfTheSameNodesShareTheirKeys(t *testing.T) {
	keepers := func(places ...int) driver.Store {
		stores := make([]driver.Store, len(places))
		for i, p := range places {
			stores[i] = &keeper{place: p}
		}
		return redlock.Quorum(stores)
	}
	share := func(a, b driver.Store) bool { return a.(driver.KeySharer).SharesKeys(b) }
	require.True(t, share(keepers(1, 2, 3), keepers(3, 1, 2)))
	require.False(t, share(keepers(1, 2, 3), keepers(1, 2, 4)))
	require.False(t, share(keepers(1, 2, 3), keepers(1, 2, 3, 4, 5)))
	require.False(t, share(keepers(1, 2, 3), &keeper{place: 1}))
	a, b, c := &link{}, &link{}, &link{}
	require.True(t, share(redlock.Quorum([]driver.Store{a, b, c}), redlock.Quorum([]driver.Store{c, b, a})))
	require.False(t, share(redlock.Quorum([]driver.Store{a, b, c}), redlock.Quorum([]driver.Store{a, b, &link{}})))
}

// The cause of a context may be any error, also one that says something of a lock.
func TestACauseOfAContextSaysNothingOfTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		cut(links, 0, 1, 2)
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(20*time.Millisecond, func() { cancel(fmt.Errorf("the boss: %w", lock.ErrHeld)) })
		_, err := s.Acquire(ctx, acquireOf("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.ErrorContains(t, err, "the boss")
		cut(links)
	})
}

// leftAt makes an earlier token of the store's stay at some nodes for about two seconds.
func leftAt(t *testing.T, s driver.Store, links []*link, nodes ...int) {
	t.Helper()
	for i, l := range links {
		l.tune(func(l *link) { l.taking = time.Minute })
		for _, k := range nodes {
			if i == k {
				l.tune(func(l *link) { l.taking, l.giving = 600*time.Millisecond, 3*time.Second })
			}
		}
	}
	_, err := s.Acquire(t.Context(), acquireOf("left"))
	require.ErrorIs(t, err, redlock.ErrNoQuorum)
	for _, l := range links {
		l.tune(func(l *link) { l.taking = 0 })
	}
	time.Sleep(200 * time.Millisecond)
}

// The caller has no time for a second vote: the first one asks who has the key, if that may be the caller.
func TestTheFirstVoteAmongOwnLeftoversTellsWhoseTheyAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for i := 0; !redlock.Known(s); i++ { // a node may be too slow to be told from the others by the first vote
			token := fmt.Sprint("warm", i)
			_, err := s.Acquire(t.Context(), acquireOf(token))
			require.NoError(t, err)
			time.Sleep(time.Second)
			_, err = s.Release(t.Context(), releaseOf(token))
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
		leftAt(t, s, links, 0, 1)
		for _, l := range links {
			l.tune(func(l *link) { l.least, l.slow = 10*time.Millisecond, 0 })
		}
		_, err := s.Acquire(timeout(t, 25*time.Millisecond), acquireOf("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		for _, l := range links {
			l.tune(func(l *link) { l.giving = 0 })
		}
	})
}

// One node has a token of a process that died, one an own leftover, and one is free: the lock is not the dead one's.
func TestOneWhoHoldsANodeBesideAnOwnLeftoverDoesNotHoldTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		leftAt(t, s, links, 0)
		c.hold("dead", time.Hour, 1)
		_, err := s.Acquire(t.Context(), acquireOf("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		for _, l := range links {
			l.tune(func(l *link) { l.giving = 0 })
		}
	})
}

// sloppy is a client that does not end a command in time.
type sloppy struct{ *link }

func (s sloppy) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	r.Limit = time.Second
	return s.link.Acquire(ctx, r)
}

// The key ends between the two commands that take it at one server: that does not make it two.
func TestAKeyThatHasEndedMeanwhileDoesNotTellServersApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(2)
		var stores []driver.Store
		for i, n := range []int{0, 0, 1} {
			stores = append(stores, sloppy{&link{
				memory: c.nodes[n], rnd: rand.New(rand.NewPCG(1, 0)), least: []time.Duration{1, 30, 100}[i] * time.Millisecond,
			}})
		}
		s := redlock.Quorum(stores)
		short := acquireOf("T")
		short.TTL = 10 * time.Millisecond
		_, _ = s.Acquire(t.Context(), short)
		require.NoError(t, s.Wait(t.Context()))
		time.Sleep(time.Second)
		_, err := s.Acquire(t.Context(), acquireOf("U"))
		require.ErrorContains(t, err, "node 0 and node 1 are the same server")
		require.NoError(t, s.Wait(t.Context()))
	})
}

func TestTwoLockersOverTheSameClientsAreReentrantTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes, derived []redis.UniversalClient
		for i := range 3 {
			rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) { o.Addr = fmt.Sprintf("127.0.0.1:%d", 7000+i) })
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
