package redlock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// renew renews one lease and returns its error.
func renew(t *testing.T, s driver.Store, r driver.RenewRequest) (err error) {
	t.Helper()
	s.Renew(t.Context(), []driver.RenewRequest{r}, func(_ int, _ driver.RenewReply, e error) { err = e })
	return err
}

func TestRenewDetectsLossOfQuorum(t *testing.T) {
	inVirtualTime(t, 5, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.locker(t), "n")
		synctest.Wait() // until all five nodes have the token
		for _, m := range w.minis[:3] {
			m.FlushAll()
		}
		<-lk.Context().Done()
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		require.LessOrEqual(t, time.Since(w.start), ttl/3+time.Second)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

// Two of five nodes lack the token and two are silent, so the outcome is unknown.
func TestRenewNeedsQuorumToReportLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		s, links := c.store(t)
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(100 * time.Millisecond)
		c.nodes[0].wipe()
		c.nodes[1].wipe()
		isolate(links, 2, 3)
		err = renew(t, s, renewRequest("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrLost)
		heal(links)
	})
}

func TestRenewRollsBackLostLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Second)
		c.nodes[0].wipe()
		c.nodes[1].wipe()
		<-lk.Context().Done()
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		settle(t, l)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// loadingLink refuses every renewal, after a delay.
type loadingLink struct{ *link }

func (l *loadingLink) Renew(_ context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	time.Sleep(5 * time.Millisecond)
	for i := range rs {
		done(i, driver.RenewReply{}, errors.New("LOADING"))
	}
}

func TestRenewOnMinorityIsErrUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		_, links := c.store(t)
		c.hold("T", ttl, 0, 1, 2)
		stores := []driver.Store{links[0], &loadingLink{links[1]}, &loadingLink{links[2]}}
		s := redlock.NewQuorum(stores)
		err := renew(t, s, renewRequest("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, redlock.ErrNoQuorum)
	})
}

// concurrentLink calls done from several goroutines, as the store of a cluster client
// does.
type concurrentLink struct{ *link }

func (w concurrentLink) Renew(ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	var wg sync.WaitGroup
	for i := range rs {
		wg.Go(func() {
			w.link.Renew(ctx, rs[i:i+1], func(_ int, r driver.RenewReply, err error) { done(i, r, err) })
		})
	}
	wg.Wait()
}

func TestRenewAcceptsConcurrentReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		stores := make([]driver.Store, 3)
		for i, n := range c.nodes {
			stores[i] = concurrentLink{&link{memNode: n, rng: rand.New(rand.NewPCG(1, 0)), jitter: time.Millisecond}}
		}
		s := redlock.NewQuorum(stores)
		var rs []driver.RenewRequest
		for i := range 20 {
			r, renewal := acquireRequest(fmt.Sprint("T", i)), renewRequest(fmt.Sprint("T", i))
			r.Key.Lock = fmt.Sprint("lock:", i)
			renewal.Key = r.Key
			_, err := s.Acquire(t.Context(), r)
			require.NoError(t, err)
			rs = append(rs, renewal)
		}
		s.Renew(t.Context(), rs, func(int, driver.RenewReply, error) {})
		require.NoError(t, s.Wait(t.Context()))
	})
}

// All nodes' clocks run as fast as the drift allowance permits, and the holder is cut
// off.
func TestLeaseEndsBeforeFastClocksExpireKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		for _, n := range c.nodes {
			n.rate = 0.01
		}
		a, linksA := c.process(t)
		b, _ := c.process(t)
		lk := testenv.Acquire(t, a.With(lock.WithTimeToStop(0)), "n") // which would cover the drift too
		time.Sleep(ttl)
		isolate(linksA, 0, 1, 2, 3, 4)
		theirs := testenv.Acquire(t, b, "n")
		valid, cause := lk.Valid(), context.Cause(lk.Context())
		testenv.Release(t, theirs)
		heal(linksA)
		require.False(t, valid, "two holders")
		require.ErrorIs(t, cause, lock.ErrLost)
	})
}

// The nodes lose the token between the two rounds of a reservation.
func TestReserveReportsLossInWriteBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		acquire, r := acquireRequest("T"), renewRequest("T")
		acquire.Key.Fence, acquire.Fence = "fence:{lock:n}:n", driver.FenceCounter
		_, err := s.Acquire(t.Context(), acquire)
		require.NoError(t, err)
		time.Sleep(time.Second)
		c.setCounters(10, 20, 30)
		r.Key, r.Fence, r.Grants = acquire.Key, acquire.Fence, 16
		go func() {
			time.Sleep(2100 * time.Microsecond)
			c.nodes[0].wipe()
			c.nodes[1].wipe()
			c.nodes[2].wipe()
		}()
		for _, l := range links {
			l.update(func(l *link) { l.delay, l.jitter = time.Millisecond, 0 })
		}
		s.Renew(t.Context(), []driver.RenewRequest{r}, func(_ int, _ driver.RenewReply, e error) { err = e })
		require.ErrorIs(t, err, lock.ErrLost)
		require.NotErrorIs(t, err, redlock.ErrNoQuorum)
	})
}

// A reservation that its own lease's release overtakes must not roll the token back, or
// the release would report a loss.
func TestReserveSkipsRollbackAfterRelease(t *testing.T) {
	for _, live := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var ms []*memNode
			var stores []driver.Store
			for range 5 {
				m := &manualPublisher{link: &link{memNode: newMemNode(0), rng: rand.New(rand.NewPCG(1, 0))}}
				ms, stores = append(ms, m.memNode), append(stores, m)
			}
			s := redlock.NewQuorum(stores)
			for _, m := range ms[:2] { // the release has reached the other nodes
				m.leases["lock:n"] = memLease{"token", time.Hour}
			}
			r := driver.RenewRequest{
				Key: driver.Key{Lock: "lock:n"}, Token: "token", TTL: time.Minute, Grants: 16,
				Held: func() bool { return live },
			}
			require.ErrorIs(t, renew(t, s, r), lock.ErrLost)
			require.NoError(t, s.Wait(t.Context()))
			for _, m := range ms[:2] {
				_, held := m.leases["lock:n"]
				require.Equal(t, !live, held)
			}
		})
	}
}

func TestExtendObeysContext(t *testing.T) {
	for _, ttl := range []time.Duration{5 * time.Second, time.Hour} {
		t.Run(ttl.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t, lock.WithTTL(5*time.Second))
				lk := testenv.Acquire(t, l, "n")
				isolate(links, 0, 2)
				start := time.Now()
				_ = lk.Extend(timeout(t, 100*time.Millisecond), ttl)
				took := time.Since(start)
				heal(links)
				_ = lk.Release(context.Background())
				time.Sleep(time.Hour)
				require.Less(t, took, 200*time.Millisecond)
			})
		})
	}
}

func TestExtendObeysContextOnMiniredis(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		lk := testenv.Acquire(t, l, "n")
		synctest.Wait()
		w.proxies[0].Silence()
		w.proxies[1].Silence()
		start := time.Now()
		_ = lk.Extend(timeout(t, 100*time.Millisecond), 10*time.Second)
		took := time.Since(start)
		w.proxies[0].Heal()
		w.proxies[1].Heal()
		_ = lk.Release(context.Background())
		require.Less(t, took, 200*time.Millisecond)
	})
}

// One node refuses permanently and another only briefly, so the quorum's error is not
// permanent.
func TestExtendRetriesDespiteForbiddenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		lk := testenv.Acquire(t, l, "n")
		links[0].update(func(l *link) { l.refusal = driver.Permanent(errors.New("NOPERM")) })
		links[1].update(func(l *link) { l.refusal = errRefused })
		restore := func() { links[1].update(func(l *link) { l.refusal = nil }) }
		done := make(chan error, 1)
		go func() { done <- lk.Extend(t.Context(), ttl) }()
		synctest.Wait()
		restore()
		err := <-done
		links[0].update(func(l *link) { l.refusal = nil })
		testenv.Release(t, lk)
		require.NoError(t, err, "Extend retries for about a second")
	})
}
