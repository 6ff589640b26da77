package redlock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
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

// With a TTL of 5 s, the timeout per node is 250 ms.
func TestRollbackAfterSilentMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t, lock.WithTTL(5*time.Second))
		lk := testenv.Acquire(t, l, "n")
		isolate(links, 0, 2)
		require.ErrorIs(t, lk.Extend(timeout(t, time.Second), 5*time.Second), lock.ErrUnknown)
		require.True(t, lk.Valid(), "no loss has been detected")
		heal(links)
		testenv.Release(t, lk)
		isolate(links, 0, 2)
		start := time.Now()
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.Less(t, time.Since(start), 500*time.Millisecond)
		time.Sleep(10 * time.Millisecond)
		require.Equal(t, []string{"", "", ""}, c.holders(), "the rollback must not wait for the TTL")
		heal(links)
		settle(t, l)
	})
}

func TestRollbackDeletesLateGrant(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm")) // the first vote uses another script
		settle(t, l)
		lk := testenv.Acquire(t, w.direct(t), "n")
		synctest.Wait()
		w.minis[2].Del("lock:n")
		w.proxies[2].On(testenv.SetNX, redistest.DelayRequest(4*time.Second)).Times(1)
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		testenv.Release(t, lk)
		settle(t, l)
		require.Greater(t, time.Since(w.start), 4*time.Second)
		require.Zero(t, w.nodesHolding("n"), "the grant arrived after the cleanup began")
	})
}

// A node that cannot be dialed has received nothing, so it needs no cleanup.
func TestRollbackSkipsUnreachableNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, _ := c.store(t)
		c.nodes[0].crash()
		c.nodes[1].crash()
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		start := time.Now()
		require.NoError(t, s.Wait(t.Context()))
		require.Less(t, time.Since(start), 10*time.Millisecond)
	})
}

// A contender that gives up wakes the waiters. One that votes again does not.
func TestRollbackPublishesOnlyWhenGivingUp(t *testing.T) {
	for name, maxWait := range map[string]time.Duration{"gives up": 20 * time.Millisecond, "votes again": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				s, links := c.store(t)
				other, _ := c.store(t)
				var received atomic.Int32
				stop, err := other.Listen(t.Context(), driver.Key{Lock: "lock:n"}, func(string) { received.Add(1) })
				require.NoError(t, err)
				c.hold("A", time.Hour, 1)
				isolate(links, 2)
				_, err = s.Acquire(timeout(t, maxWait), acquireRequest("T"))
				require.Error(t, err)
				time.Sleep(20 * time.Millisecond)
				require.Equal(t, maxWait == 20*time.Millisecond, received.Load() > 0)
				stop()
				heal(links)
			})
		})
	}
}

// proxyErrorHook acts like a proxy that forwards each lock command, then replies with an
// error of its own.
type proxyErrorHook struct{ message string }

// redisError is an error reply from a server.
type redisError string

func (r redisError) Error() string { return string(r) }

func (redisError) RedisError() {}

func (proxyErrorHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p proxyErrorHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if name := cmd.Name(); err == nil && (name == "set" || name == "eval" || name == "evalsha") {
			err = redisError(p.message)
			cmd.SetErr(err)
		}
		return err
	}
}

func (proxyErrorHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// Two of three nodes run the command, but a proxy reports a failure. The outcome there is
// in doubt.
func TestRollbackAfterProxyError(t *testing.T) {
	for _, message := range []string{"ERR Connection timed out", "upstream failure"} {
		t.Run(message, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []redis.UniversalClient
				var servers []*miniredis.Miniredis
				for i := range 3 {
					m := redistest.Mini(t)
					rdb := redistest.MiniClient(t, m, withPort(7000+i))
					if i < 2 {
						rdb.AddHook(proxyErrorHook{message})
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

// A token is resent after it was granted, and the second vote fails. The nodes that
// refused that vote still hold the token.
func TestRollbackOfResentTokenCoversRefusingNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(100 * time.Millisecond)
		links[1].update(func(l *link) { l.refusal = errRefused })
		links[2].update(func(l *link) { l.refusal = errRefused })
		r := acquireRequest("T")
		r.WantHolder, r.Resent = true, true
		reply, err := s.Acquire(t.Context(), r)
		require.Error(t, err)
		require.True(t, reply.TokenSpent)
		links[1].update(func(l *link) { l.refusal = nil })
		links[2].update(func(l *link) { l.refusal = nil })
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{"", "", ""}, c.holders(), "the rollback must cover every node")
	})
}

// The grant comes too late for its 400 ms TTL, so the Locker resends the token. Two nodes
// briefly refuse it.
func TestRollbackAfterLateGrantCoversRefusingNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t, lock.WithTTL(400*time.Millisecond), lock.WithFencing())
		c.setCounters(0, 5, 9) // forces a write-back
		for _, l := range links {
			l.delay, l.jitter = 82*time.Millisecond, 0
		}
		time.AfterFunc(329*time.Millisecond, func() {
			links[1].update(func(l *link) { l.refusal = errRefused })
			links[2].update(func(l *link) { l.refusal = errRefused })
		})
		_, _ = l.Acquire(timeout(t, 340*time.Millisecond), "n")
		links[1].update(func(l *link) { l.refusal = nil })
		links[2].update(func(l *link) { l.refusal = nil })
		for _, l := range links {
			l.update(func(l *link) { l.delay = 0 })
		}
		settle(t, l)
		require.Equal(t, []string{"", "", ""}, c.holders(), "no key may remain after Wait")
	})
}

// A waiter is cancelled at the instant of its grant, and the next waiter resends the
// token. Two nodes briefly refuse it.
func TestRollbackOfAdoptedTokenCoversRefusingNodes(t *testing.T) {
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(3)
			l, links := c.process(t)
			for _, k := range links {
				k.delay, k.jitter = 10*time.Millisecond, 0
			}
			first, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
			defer cancel()
			go func() {
				if lk, err := l.Acquire(first, "n"); err == nil {
					_ = lk.Release(context.Background())
				}
			}()
			time.Sleep(time.Millisecond)
			second, cancel2 := context.WithTimeout(context.Background(), 60*time.Millisecond)
			defer cancel2()
			time.AfterFunc(19500*time.Microsecond, func() {
				for _, k := range links[1:] {
					k.update(func(l *link) { l.refusal = errRefused })
				}
			})
			mine, err := l.Acquire(second, "n")
			time.Sleep(50 * time.Millisecond)
			for _, k := range links {
				k.update(func(l *link) { l.refusal = nil })
			}
			time.Sleep(time.Second)
			if err == nil {
				testenv.Release(t, mine)
				return
			}
			require.Equal(t, []string{"", "", ""}, c.holders())
		})
	}
}

// reuseCounter is a node that counts acquires whose token it has already seen in a
// release.
type reuseCounter struct {
	driver.Store

	mu       sync.Mutex // guards all below
	released map[string]bool
	reused   int
}

func (r *reuseCounter) Acquire(ctx context.Context, req driver.AcquireRequest) (driver.AcquireReply, error) {
	r.mu.Lock()
	if r.released[req.Token] {
		r.reused++
	}
	r.mu.Unlock()
	return r.Store.Acquire(ctx, req)
}

func (r *reuseCounter) Release(ctx context.Context, req driver.ReleaseRequest) (driver.ReleaseReply, error) {
	r.mu.Lock()
	r.released[req.Token] = true
	r.mu.Unlock()
	return r.Store.Release(ctx, req)
}

// Two nodes are held for a second, by one token or by two. Each vote wins the third and
// rolls it back.
func TestAcquireNeverReusesRolledBackToken(t *testing.T) {
	for name, holders := range map[string][]string{"held": {"x", "x"}, "split": {"x", "y"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				for i, token := range holders {
					c.nodes[i].leases["lock:n"] = memLease{token, time.Second}
				}
				stores := make([]driver.Store, len(c.nodes))
				for i, n := range c.nodes {
					l := &link{memNode: n, rng: rand.New(rand.NewPCG(1, uint64(i))), jitter: time.Millisecond}
					stores[i] = &reuseCounter{Store: l, released: map[string]bool{}}
				}
				l := redlock.NewWithStores(stores)
				testenv.Release(t, testenv.Acquire(t, l, "n"))
				settle(t, l)
				last := stores[2].(*reuseCounter)
				require.Greater(t, len(last.released), 2, "the test needs several votes")
				for _, s := range stores {
					require.Zero(t, s.(*reuseCounter).reused)
				}
			})
		})
	}
}

// Nodes 0 and 1 grant a vote whose replies are lost, and its rollback is slow.
func TestPendingRollbackIsNotErrHeld(t *testing.T) {
	for _, slow := range []time.Duration{300 * time.Millisecond, 3 * time.Second} {
		t.Run(slow.String(), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				l := w.locker(t)
				testenv.Release(t, testenv.Acquire(t, l, "warm"))
				settle(t, l)
				for _, p := range w.proxies[:2] {
					p.On(testenv.SetNX, redistest.DropReply()).Times(1)
					p.On(testenv.OtherScripts, redistest.DelayRequest(slow)).Times(1)
				}
				for range 20 {
					lk, err := l.TryAcquire(t.Context(), "n")
					require.NotErrorIs(t, err, lock.ErrHeld, "no other process contends")
					if err == nil {
						testenv.Release(t, lk)
						return
					}
					time.Sleep(200 * time.Millisecond)
				}
				require.Fail(t, "the free lock was never acquired")
			})
		})
	}
}

// Like TestPendingRollbackIsNotErrHeld, but on the Store, whose errors no Locker
// interprets.
func TestPendingRollbackIsErrUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for _, l := range links[:2] {
			l.update(func(l *link) { l.acquireDelay, l.releaseDelay = time.Second, 3*time.Second })
		}
		_, err := s.Acquire(t.Context(), acquireRequest("first"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		for _, l := range links[:2] {
			l.update(func(l *link) { l.acquireDelay = 0 })
		}
		time.Sleep(600 * time.Millisecond)
		require.Equal(t, []string{"first", "first", ""}, c.holders())
		_, err = s.Acquire(t.Context(), acquireRequest("second"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, redlock.ErrSplit)
		require.Len(t, redlock.NodeErrors(err), 2)
		for _, l := range links {
			l.update(func(l *link) { l.releaseDelay = 0 })
		}
		time.Sleep(3500 * time.Millisecond)
		require.Equal(t, []string{"", "", ""}, c.holders())
		_, err = s.Acquire(t.Context(), acquireRequest("third"))
		require.NoError(t, err)
		_, err = s.Release(t.Context(), releaseRequest("third"))
		require.NoError(t, err)
		time.Sleep(ttl)
		require.Zero(t, redlock.PendingRollbacks(s))
	})
}

// leaveToken fails a vote of s, so that its token stays on nodes for about two seconds.
func leaveToken(t *testing.T, s driver.Store, links []*link, nodes ...int) {
	t.Helper()
	for i, l := range links {
		l.update(func(l *link) { l.acquireDelay = time.Minute })
		for _, k := range nodes {
			if i == k {
				l.update(func(l *link) { l.acquireDelay, l.releaseDelay = 600*time.Millisecond, 3*time.Second })
			}
		}
	}
	_, err := s.Acquire(t.Context(), acquireRequest("left"))
	require.ErrorIs(t, err, redlock.ErrNoQuorum)
	for _, l := range links {
		l.update(func(l *link) { l.acquireDelay = 0 })
	}
	time.Sleep(200 * time.Millisecond)
}

// The caller has no time for a second vote, so the first must ask for the holder.
func TestPendingRollbackIsRecognizedInFirstVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for i := 0; !redlock.NodesDistinct(s); i++ { // a slow node can miss the first identity check
			token := fmt.Sprint("warm", i)
			_, err := s.Acquire(t.Context(), acquireRequest(token))
			require.NoError(t, err)
			time.Sleep(time.Second)
			_, err = s.Release(t.Context(), releaseRequest(token))
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
		leaveToken(t, s, links, 0, 1)
		for _, l := range links {
			l.update(func(l *link) { l.delay, l.jitter = 10*time.Millisecond, 0 })
		}
		_, err := s.Acquire(timeout(t, 25*time.Millisecond), acquireRequest("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		for _, l := range links {
			l.update(func(l *link) { l.releaseDelay = 0 })
		}
	})
}

// One node has a dead process's token, one has ours pending rollback, and one is free.
// The dead process does not hold the lock.
func TestPendingRollbackBesideStaleKeyIsErrUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		leaveToken(t, s, links, 0)
		c.hold("dead", time.Hour, 1)
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		for _, l := range links {
			l.update(func(l *link) { l.releaseDelay = 0 })
		}
	})
}
