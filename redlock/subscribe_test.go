package redlock_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

const denied = "NOPERM this user has no permissions to access one of the channels used as arguments"

func TestReleaseWakesWaitersDespiteDownNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		foreign, l := w.direct(t), w.locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, foreign, "n")
		w.proxies[0].RefuseAll() // waking must not depend on one particular node
		var mu sync.Mutex
		var fences []lock.Fence
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				err := l.Do(context.Background(), "n", func(ctx context.Context) error {
					lk, _ := lock.FromContext(ctx)
					mu.Lock()
					defer mu.Unlock()
					fences = append(fences, lk.Fence())
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(5 * time.Second)
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		wg.Wait()
		require.Less(t, time.Since(start), 100*time.Millisecond)
		for i := 1; i < len(fences); i++ {
			require.Greater(t, fences[i], fences[i-1])
		}
		w.proxies[0].Heal()
	})
}

// Four of five nodes lose their subscriptions to releases.
func TestReleasePublishedByOneNodeWakesWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		other, _ := c.process(t)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, other, "n")
		done := make(chan time.Time, 1)
		go func() {
			mine, err := l.Acquire(context.Background(), "n")
			done <- time.Now()
			if err == nil {
				_ = mine.Release(context.Background())
			}
		}()
		time.Sleep(3100 * time.Millisecond)
		for _, n := range c.nodes[1:] {
			n.mu.Lock()
			n.subscribers = map[string]map[*func(string)]bool{}
			n.mu.Unlock()
		}
		start := time.Now()
		testenv.Release(t, lk)
		require.Less(t, (<-done).Sub(start), 50*time.Millisecond)
	})
}

// manualPublisher is a node whose release messages the test publishes, by calling wake.
type manualPublisher struct {
	*link
	wake func(string)
}

func (m *manualPublisher) Listen(_ context.Context, _ driver.Key, wake func(string)) (func(), error) {
	m.wake = wake
	return func() {}, nil
}

// Two nodes publish one release. The third publishes a different one within maxWakeDelay,
// which must not be coalesced with it.
func TestListenDeliversDifferentRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ms []*manualPublisher
		var stores []driver.Store
		for range 3 {
			m := &manualPublisher{link: &link{memNode: newMemNode(0), rng: rand.New(rand.NewPCG(1, 0))}}
			ms, stores = append(ms, m), append(stores, m)
		}
		s := redlock.NewQuorum(stores)
		received := make(chan string, 10)
		stop, err := s.Listen(t.Context(), driver.Key{Lock: "lock:n"}, func(from string) { received <- from })
		require.NoError(t, err)
		synctest.Wait()
		ms[0].wake("mine")
		ms[1].wake("mine") // a quorum, which wakes the waiter
		ms[2].wake("")     // a different release
		time.Sleep(time.Second)
		stop()
		require.NoError(t, s.Wait(t.Context()))
		require.Equal(t, "mine", <-received)
		require.Equal(t, "", <-received)
	})
}

func TestSubscribeUnsupportedOnlyIfAllNodesRefuse(t *testing.T) {
	key := driver.Key{Lock: "lock:n", Queue: "queue"}
	for refusing := range 4 { // the other nodes are down
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for i, p := range w.proxies {
				if i < refusing {
					p.On(redistest.Cmd("SSUBSCRIBE", "SUBSCRIBE"), redistest.ReplyError(denied))
				} else {
					p.RefuseAll()
				}
			}
			q := redlock.NewQuorum(w.stores(t))
			_, listen := q.Listen(t.Context(), key, func(string) {})
			_, grantSubscribers := q.(driver.Queuer).ListenForGrants(t.Context(), key, false, func(driver.Grant) {})
			for _, err := range []error{listen, grantSubscribers} {
				require.Error(t, err)
				require.Equal(t, refusing == 3, errors.Is(err, errors.ErrUnsupported), "%d refuse: %v", refusing, err)
			}
			require.NoError(t, q.Wait(context.Background()))
		})
	}
}

func TestAcquireSubscribesToReleasesWhenEveryQueueIsRefused(t *testing.T) {
	for _, oneDown := range []bool{false, true} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for _, m := range w.minis {
				require.NoError(t, m.Set("queue:{lock:n}", "not a list"))
			}
			lk := testenv.Acquire(t, w.direct(t), "n")
			if oneDown {
				w.proxies[2].RefuseAll()
			}
			var logs testenv.LogBuffer
			waiter := testenv.Wait(t, w.locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&logs, nil)))), "n")
			time.Sleep(4 * time.Second)
			require.Contains(t, logs.String(), "WRONGTYPE")
			require.NotContains(t, logs.String(), "%!")
			require.Equal(t, 1, w.minis[0].PubSubNumSub("lock:n")["lock:n"])
			w.proxies[2].Heal()
			testenv.Release(t, lk)
			testenv.Release(t, waiter.Lock(t))
		})
	}
}

// The waiter can queue only on a node that the holder lacks.
func TestAcquireLimitsCommandsWhenLongestQueueIsDenied(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.direct(t), "n")
		other := testenv.Wait(t, w.direct(t), "n")
		w.minis[1].Del("lock:n")
		w.proxies[0].On(redistest.Cmd("SSUBSCRIBE", "SUBSCRIBE"), redistest.ReplyError(denied))
		waiter := testenv.Wait(t, w.locker(t), "n")
		time.Sleep(3 * time.Second)
		require.Less(t, w.commands("n"), 100)
		testenv.Release(t, lk)
		releaseEach(t, other, waiter)
	})
}
