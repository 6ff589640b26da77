package redlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

func TestQueueHeadNeedsOneVote(t *testing.T) {
	for _, n := range []int{3, 5} {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			inVirtualTime(t, n, func(t *testing.T, w *world) {
				lk := testenv.Acquire(t, w.direct(t, opts...), "n")
				synctest.Wait() // Acquire returns at a quorum, before the last votes
				var waiters []*testenv.Waiter
				for i := range 3 {
					waiters = append(waiters, testenv.Wait(t, w.locker(t, opts...), "n"))
					synctest.Wait()
					require.Equal(t, i+1, w.queueLen(0, "n"))
					require.Zero(t, w.queueLen(1, "n"))
				}
				// Equal latency makes a release reach every node before the next vote.
				// Without it the scheduler decides, and a vote that is early is repeated.
				for _, p := range w.proxies {
					p.Latency(time.Millisecond)
				}
				before, start := w.commands("n"), testenv.SkipFairnessWindow()
				testenv.Release(t, lk)
				for _, next := range waiters {
					lk = next.Lock(t)
					synctest.Wait()
					testenv.Release(t, lk)
				}
				synctest.Wait()
				require.Equal(t, 3*2*n, w.commands("n")-before, "one vote and one release per waiter and node")
				require.Less(t, time.Since(start), 50*time.Millisecond)
			})
		}
	}
}

// The queue head has the queue node's key, and its vote reaches another node before the
// release does.
func TestQueueHeadRetriesWhileReleaseInFlight(t *testing.T) {
	for _, reason := range []string{"", "LOADING Redis is loading the dataset in memory"} { // node 0's error, if any
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			lk := testenv.Acquire(t, w.locker(t), "n")
			synctest.Wait() // until the last node has the token too
			w.proxies[2].Latency(2 * time.Millisecond)
			w.minis[0].SetError(reason)
			var waiters []*testenv.Waiter
			for range 3 {
				waiters = append(waiters, testenv.Wait(t, w.direct(t), "n"))
				time.Sleep(time.Second) // until the waiter is queued
			}
			start := testenv.SkipFairnessWindow()
			testenv.Release(t, lk)
			for _, next := range waiters {
				time.Sleep(20 * time.Millisecond)
				require.True(t, next.Served(), "%v", time.Since(start))
				testenv.Release(t, next.Lock(t))
			}
			w.minis[0].SetError("")
		})
	}
}

func TestQueueHeadSubscribesWhenLockStaysHeld(t *testing.T) {
	for _, cancels := range []bool{false, true} { // whether the first waiter gives up
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			lk := testenv.Acquire(t, w.direct(t), "n")
			waiter, next := testenv.Wait(t, w.locker(t), "n"), testenv.Wait(t, w.locker(t), "n")
			synctest.Wait()
			w.minis[0].Del("lock:n") // the queue head now gets this node's key
			time.Sleep(2 * time.Second)
			require.True(t, lk.Valid())
			token, _ := w.minis[0].Get("lock:n")
			held, _ := w.minis[1].Get("lock:n")
			require.NotEqual(t, held, token)
			waiters := []*testenv.Waiter{waiter, next}
			if cancels {
				waiter.Cancel()
				require.Nil(t, <-waiter.Result)
				waiters = waiters[1:]
			}
			start := time.Now()
			testenv.Release(t, lk)
			releaseEach(t, waiters...) // in either order
			require.Less(t, time.Since(start), time.Second)
			time.Sleep(time.Second)
			require.Zero(t, w.nodesHolding("n"))
		})
	}
}

func TestAcquireFromQueueSetsWholeTTLOnEveryNode(t *testing.T) {
	// A node grants the shortest of these TTLs in full, but is no quorum.
	for ttl, waited := range map[time.Duration]time.Duration{
		time.Second: 0, time.Minute: 0, time.Hour: 3 * time.Second,
	} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			lk := testenv.Acquire(t, w.direct(t), "n")
			waiter := testenv.Wait(t, w.locker(t, lock.WithTTL(ttl)), "n")
			for _, p := range w.proxies {
				p.Latency(time.Millisecond)
			}
			time.Sleep(waited)
			testenv.Release(t, lk)
			lk = waiter.Lock(t)
			synctest.Wait()
			for i, m := range w.minis {
				require.Greater(t, m.TTL("lock:n"), ttl-100*time.Millisecond, "node %d, TTL %v", i, ttl)
			}
			testenv.Release(t, lk)
		})
	}
}

func TestQueueGrantToSilentWaiterIsShort(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.direct(t), "n")
		testenv.Wait(t, w.locker(t), "n")
		w.silence(t)
		testenv.Release(t, lk)
		synctest.Wait()
		require.Equal(t, 1600*time.Millisecond, w.minis[0].TTL("lock:n"))
	})
}

func TestQueueDropsSilentWaitersWithinOneTTL(t *testing.T) {
	const ttl, checkInterval = 2 * time.Second, 700 * time.Millisecond
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		time.Sleep(100 * time.Millisecond) // the lease will end outside a fairness window
		testenv.Acquire(t, w.locker(t, lock.WithTTL(ttl)), "n")
		for range 8 {
			testenv.Wait(t, w.locker(t, lock.WithTTL(ttl)), "n")
		}
		first := testenv.Wait(t, w.direct(t), "n")
		last := testenv.Wait(t, w.direct(t), "n")
		start := time.Now()
		w.silence(t)
		releaseEach(t, first, last)
		require.LessOrEqual(t, time.Since(start), ttl+checkInterval)
		require.Zero(t, w.queueLen(0, "n"), "no release may grant the queue node to a silent waiter")
	})
}

func TestQueueEntryRemovedOnCancelDuringEnqueue(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		for _, p := range w.proxies {
			p.Latency(2 * time.Millisecond)
		}
		lk, l := testenv.Acquire(t, w.direct(t), "n"), w.locker(t)
		first, second := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "n")
		for w.queueLen(0, "n") == 0 {
			time.Sleep(100 * time.Microsecond)
		}
		first.Cancel()
		<-first.Result
		time.Sleep(300 * time.Millisecond)
		require.Equal(t, 1, w.queueLen(0, "n"))
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		testenv.Release(t, second.Lock(t))
		require.Less(t, time.Since(start), 50*time.Millisecond)
	})
}

// A node that refuses commands for one key is still responsive.
func TestQueueEntrySurvivesWrongTypeOnOtherKey(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		// Only two nodes refuse, so that each vote waits for the queue's node. A node
		// that replies late gets a rollback, whose reply shows that it is responsive.
		for _, m := range w.minis[:2] {
			_, err := m.Lpush("lock:bad", "a list")
			require.NoError(t, err)
		}
		l, lk := w.locker(t), testenv.Acquire(t, w.direct(t), "n")
		synctest.Wait() // Acquire returns at a quorum, before the last votes
		first := testenv.Wait(t, l, "n")
		synctest.Wait()
		second := testenv.Wait(t, w.direct(t), "n")
		synctest.Wait()
		for range 3 {
			_, err := l.With(lock.WithFencing()).TryAcquire(t.Context(), "bad")
			require.Error(t, err)
			synctest.Wait() // the rollback frees the third node for the next vote
		}
		time.Sleep(time.Second) // until the first waiter has checked its queue entry
		require.Equal(t, 2, w.queueLen(0, "n"), "without its entry, the first could still win a race")
		testenv.Release(t, lk)
		time.Sleep(20 * time.Millisecond) // the release may reach a node after the queue head's vote
		require.True(t, first.Served())
		testenv.Release(t, first.Lock(t))
		testenv.Release(t, second.Lock(t))
	})
}

func TestQueueMovesOffFailedNode(t *testing.T) {
	for name, fault := range map[string]func(p *redistest.Proxy){
		"refusing": func(p *redistest.Proxy) { p.RefuseAll(); p.Cut() },
		"silent":   func(p *redistest.Proxy) { p.Silence() },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				lk := testenv.Acquire(t, w.direct(t), "n")
				first, second := testenv.Wait(t, w.locker(t), "n"), testenv.Wait(t, w.locker(t), "n")
				synctest.Wait()
				require.Equal(t, 2, w.queueLen(0, "n"))
				fault(w.proxies[0])
				time.Sleep(3 * time.Second)
				require.Equal(t, 2, w.queueLen(1, "n"))
				start := time.Now()
				testenv.Release(t, lk)
				releaseEach(t, first, second)
				require.Less(t, time.Since(start), time.Second)
				w.proxies[0].Cut()
				w.proxies[0].Heal()
			})
		})
	}
}

// The queue node keeps the key of a dead process's vote, which nobody rolls back.
func TestQueueBypassesStaleKey(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.direct(t), "n")
		waiter := testenv.Wait(t, w.locker(t), "n")
		synctest.Wait()
		require.NoError(t, w.minis[0].Set("lock:n", "0f8fad5b-d9cb-8f1f-a165-70867728950e"))
		w.minis[0].SetTTL("lock:n", time.Minute)
		start := time.Now()
		testenv.Release(t, lk)
		got := waiter.Lock(t)
		require.Less(t, time.Since(start), 1500*time.Millisecond)
		testenv.Release(t, got)
	})
}

// One process cannot reach the queue's node, so it queues on the second. Like a
// client that polls, it acquires about once a second, and does not delay the others.
func TestQueueOnOtherNodeIsNotStarved(t *testing.T) {
	skipIfShort(t)
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.proxies[0].RefuseAll()
		remote, near := w.locker(t), w.direct(t)
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		grants := map[string]int{}
		done := make(chan bool)
		for name, l := range map[string]*lock.Locker{"remote": remote, "near": near, "near 2": w.direct(t)} {
			go func() {
				for ctx.Err() == nil {
					_ = l.Do(ctx, "n", func(context.Context) error {
						grants[name]++ // guarded by the lock under test
						time.Sleep(5 * time.Millisecond)
						return nil
					})
				}
				done <- true
			}()
		}
		for range 3 {
			<-done
		}
		for name, least := range map[string]int{"remote": 6, "near": 400, "near 2": 400} {
			require.GreaterOrEqual(t, grants[name], least, "%v", grants)
		}
		w.proxies[0].Heal()
	})
}

func TestQueueAvoidsNodeThatRefusesWrites(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.proxies[0].On(redistest.Cmd("EVAL", "EVALSHA", "SET"), redistest.ReplyError(testenv.OutOfMemory))
		for _, p := range w.proxies {
			p.Latency(time.Millisecond)
		}
		lk := testenv.Acquire(t, w.direct(t), "n")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := w.locker(t).Acquire(ctx, "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Less(t, w.commands("n"), 100)
		testenv.Release(t, lk)
	})
}

func TestRefusedEnqueueAffectsOnlyItsKey(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		holder, l := w.direct(t), w.locker(t)
		bad, good := testenv.Acquire(t, holder, "bad"), testenv.Acquire(t, holder, "good")
		synctest.Wait()
		_, queue := schema.LockAndQueueKeys("", "bad")
		require.NoError(t, w.minis[0].Set(queue, "not a list"))

		refused := testenv.Wait(t, l, "bad")
		time.Sleep(time.Second) // virtual time: covers the retry backoff
		synctest.Wait()
		require.Equal(t, 1, w.queueLen(1, "bad"), "the refused key moves to the next node")

		unaffected := testenv.Wait(t, l, "good")
		synctest.Wait()
		require.Equal(t, 1, w.queueLen(0, "good"))
		require.Zero(t, w.queueLen(1, "good"))

		w.minis[0].Del(queue)
		testenv.Release(t, bad)
		testenv.Release(t, good)
		testenv.Release(t, refused.Lock(t))
		testenv.Release(t, unaffected.Lock(t))
	})
}

// Only the queue node counts the waiters, so the holder needs its reply to notice another
// process.
func TestQueueOnSlowestNodeEndsHandoffs(t *testing.T) {
	skipIfShort(t)
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		for i, p := range w.proxies {
			p.Latency([]time.Duration{time.Millisecond, 300 * time.Microsecond, 300 * time.Microsecond}[i])
		}
		ctx, cancel := context.WithCancel(t.Context())
		busy, other := w.locker(t), w.locker(t)
		work := func(context.Context) error {
			time.Sleep(5 * time.Millisecond)
			return nil
		}
		for range 8 {
			go func() {
				for busy.Do(ctx, "n", work) == nil {
				}
			}()
		}
		var waited time.Duration
		const times = 20
		for range times {
			time.Sleep(270 * time.Millisecond)
			start := time.Now()
			lk := testenv.Acquire(t, other, "n")
			waited += time.Since(start)
			require.NoError(t, lk.Release(t.Context()))
		}
		cancel()
		require.Less(t, waited/times, 250*time.Millisecond)
	})
}
