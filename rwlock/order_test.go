package rwlock_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// atCheck is the longest time between two checks of a waiter near the front.
const atCheck = 650 * time.Millisecond

// requireAllRun checks that the waiters hold the lock together by now, and
// releases their locks.
func requireAllRun(t *testing.T, waiters ...*testenv.Waiter) (held lock.Locks) {
	t.Helper()
	synctest.Wait()
	for i, waiter := range waiters {
		require.True(t, waiter.Served(), "waiter %d runs", i)
		held = append(held, waiter.Lock(t))
	}
	require.NoError(t, held.Release(t.Context()))
	return held
}

func requireNoneRuns(t *testing.T, waiters ...*testenv.Waiter) {
	t.Helper()
	synctest.Wait()
	require.False(t, slices.ContainsFunc(waiters, (*testenv.Waiter).Served))
}

func TestWaitingWriterStopsNewReaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a, b := direct(t, w), direct(t, w)
		first := testenv.Acquire(t, a.read, "n")
		writer := testenv.Wait(t, b.write, "n")
		requireHeld(t, a.read)
		readers := append(testenv.Waiters(t, a.read, "n", 3), testenv.Wait(t, b.read, "n"))
		requireNoneRuns(t, readers...)

		testenv.Release(t, first)
		requireNoneRuns(t, readers...)
		requireAllRun(t, writer)
		requireAllRun(t, readers...)
		require.Zero(t, w.Elapsed(), "no wake-up is missed")
	})
}

func TestQueuedReadersRunTogetherBeforeNextWriter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a, b, c := direct(t, w), direct(t, w), direct(t, w)
		first := testenv.Acquire(t, c.write, "n")
		readers := append(testenv.Waiters(t, a.read, "n", 5), testenv.Waiters(t, b.read, "n", 5)...)
		writer := testenv.Wait(t, c.write, "n")
		late := testenv.Wait(t, c.read, "n")

		testenv.Release(t, first)
		requireNoneRuns(t, writer, late)
		requireHeld(t, a.read)
		requireAllRun(t, readers...)
		requireNoneRuns(t, late)
		requireAllRun(t, writer)
		requireAllRun(t, late)
	})
}

func TestReadersJoinQueueHeadThatReleasesAtOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p, other := newProcess(t, w.Client), direct(t, w)
		first := testenv.Acquire(t, other.write, "n")
		var head sync.WaitGroup
		head.Go(func() { assert.NoError(t, p.read.Do(t.Context(), "n", succeed)) })
		synctest.Wait()
		readers := testenv.Waiters(t, p.read, "n", 3)
		writer := testenv.Wait(t, other.write, "n")

		w.Proxy.On(testenv.Runs("acquire"), redistest.DelayRequest(10*time.Millisecond))
		testenv.Release(t, first)
		head.Wait()
		require.Less(t, w.Elapsed(), 50*time.Millisecond)
		requireAllRun(t, readers...)
		requireAllRun(t, writer)
	})
}

func TestSlowJoinNeitherStallsHeadNorJoinsWriter(t *testing.T) {
	for ttl, limit := range map[time.Duration]time.Duration{
		testenv.TTL: 100 * time.Millisecond, 100 * time.Millisecond: 40 * time.Millisecond,
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			p, other := newProcess(t, w.Client), direct(t, w)
			first := testenv.Acquire(t, other.write, "n")
			head, follower := testenv.Wait(t, p.read.With(lock.WithTTL(ttl)), "n"), testenv.Wait(t, p.read, "n")
			writer := testenv.Wait(t, other.write, "n")

			join := w.Proxy.On(testenv.Runs("acquire"), redistest.HoldRequest()).Times(1)
			testenv.Release(t, first)
			advance(limit)
			requireAllRun(t, head)
			second := writer.Lock(t)
			join.Release()
			requireNoneRuns(t, follower)
			testenv.Release(t, second)
			requireAllRun(t, follower)
		})
	}
}

func TestWriterThatGivesUpAdmitsReaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		first := testenv.Acquire(t, p.read, "n")
		writer := testenv.Wait(t, p.write, "n")
		readers := testenv.Waiters(t, p.read, "n", 3)
		writer.Cancel()
		requireAllRun(t, readers...)
		testenv.Release(t, first)
	})
}

func TestWriterThatDiesWhileWaitingAdmitsReaders(t *testing.T) {
	for name, c := range map[string]struct {
		die   func(*redistest.Proxy)
		limit time.Duration
	}{
		"connection closed": {func(p *redistest.Proxy) { p.RefuseAll(); p.Cut() }, atCheck},
		"silent":            {(*redistest.Proxy).Silence, 1500*time.Millisecond + atCheck},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				p := direct(t, w)
				first := testenv.Acquire(t, p.read, "n")
				writer := testenv.Wait(t, newProcess(t, w.Client).write, "n")
				readers := testenv.Waiters(t, p.read, "n", 3)
				c.die(w.Proxy)
				advance(c.limit)
				requireAllRun(t, readers...)
				testenv.Release(t, first)
				writer.Cancel()
			})
		})
	}
}

func TestWriterKeepsItsPlaceWhileReadersDrain(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		var readers lock.Locks
		for range 3 {
			readers = append(readers, testenv.Acquire(t, p.read, "n"))
		}
		// The drain outlasts the writer's TTL, and the queue's.
		first := testenv.Wait(t, p.write.With(lock.WithTTL(100*time.Millisecond)), "n")
		reader, second := testenv.Wait(t, p.read, "n"), testenv.Wait(t, direct(t, w).write, "n")
		_, queue := keys("n")
		entries := testenv.Must(w.Mini.List(queue))
		for _, lk := range readers {
			advance(6 * time.Second)
			require.Equal(t, entries, testenv.Must(w.Mini.List(queue)), "no waiter has had to queue again")
			requireHeld(t, p.read)
			requireNoneRuns(t, first, reader, second)
			testenv.Release(t, lk)
		}
		requireNoneRuns(t, reader, second)
		requireAllRun(t, first)
		requireNoneRuns(t, second)
		requireAllRun(t, reader)
		requireAllRun(t, second)
	})
}

func TestWriterKeepsItsPlaceWhenLastReaderExpires(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		testenv.Must(p.read.Claim(t.Context(), "n", "", 200*time.Millisecond))
		writer := testenv.Wait(t, newProcess(t, w.Client).write, "n")
		reader := testenv.Wait(t, p.read, "n")
		w.Proxy.On(testenv.Runs("enter"), redistest.DelayRequest(800*time.Millisecond))
		advance(time.Second)
		requireNoneRuns(t, reader)
		advance(time.Second)
		requireAllRun(t, writer)
		requireAllRun(t, reader)
	})
}

func TestOnlyFirstWaiterChecksWhenReaderExpires(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		testenv.Must(p.read.Claim(t.Context(), "n", "", 200*time.Millisecond))
		writer := testenv.Wait(t, p.write, "n")
		reader := testenv.Wait(t, newProcess(t, w.Client).read, "n")
		checks := w.Proxy.Count(testenv.Runs("enter"))
		require.Positive(t, checks)

		advance(300 * time.Millisecond) // less than a check interval
		require.Equal(t, checks, w.Proxy.Count(testenv.Runs("enter")))
		requireAllRun(t, writer)
		requireAllRun(t, reader)
	})
}

func TestWriterKeepsItsPlaceAfterLateCheck(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		first := testenv.Acquire(t, p.read, "n")
		writer := testenv.Wait(t, newProcess(t, w.Client).write, "n")
		_, queue := keys("n")
		entries := testenv.Must(w.Mini.List(queue))

		// To any other caller, the writer would look silent by the time a check arrives.
		checks := w.Proxy.On(testenv.Runs("enter"), redistest.HoldRequest())
		advance(1600 * time.Millisecond)
		require.Positive(t, checks.Hits())
		checks.Release()
		advance(atCheck)
		require.Equal(t, entries, w.Client.LRange(t.Context(), queue, 0, -1).Val())
		requireHeld(t, p.read)
		testenv.Release(t, first)
		requireAllRun(t, writer)
	})
}

func TestWriterFromFarBackKeepsItsPlace(t *testing.T) {
	for _, aheadLeaves := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			p := direct(t, w)
			holder, ahead := p.write, p.read
			if aheadLeaves {
				holder, ahead = p.read, direct(t, w).write
			}
			first, waiter := testenv.Acquire(t, holder, "n"), testenv.Wait(t, ahead, "n")
			_, queue := keys("n")
			testenv.Must(w.Mini.Push(queue, slices.Repeat([]string{"gone 1000 0  0 0 nobody:read"}, 1000)...))
			writer := testenv.Wait(t, p.write, "n")

			require.NoError(t, w.Client.LRem(t.Context(), queue, 0, "gone 1000 0  0 0 nobody:read").Err())
			if aheadLeaves {
				waiter.Cancel()
			} else {
				testenv.Release(t, first)
				first = waiter.Lock(t)
			}
			advance(2 * time.Second) // less than the writer's check interval at the back
			requireHeld(t, p.read)
			testenv.Release(t, first)
			requireAllRun(t, writer)
		})
	}
}

func TestReaderBehindFirstTryDoesNotPassWriter(t *testing.T) {
	for _, c := range []struct {
		names []string
		fault redistest.Action
	}{
		{[]string{"n"}, redistest.DelayReply(100 * time.Millisecond)},
		{[]string{"n", "other"}, redistest.DelayReply(100 * time.Millisecond)},
		{[]string{"n"}, redistest.DropReply()},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			p := newProcess(t, w.Client)
			requireFree(t, p.read) // loads the script
			w.Proxy.On(redistest.All(testenv.Runs("acquire"), redistest.Arg(p.read.Key("n"))), c.fault).Times(1)
			first := make(chan lock.Locks)
			go func() { first <- testenv.Must(p.read.AcquireAll(t.Context(), c.names)) }()
			synctest.Wait()
			writer, reader := testenv.Wait(t, direct(t, w).write, "n"), testenv.Wait(t, p.read, "n")
			batched := testenv.Wait(t, p.read, "n") // tries beside the next head
			held := <-first
			requireNoneRuns(t, reader, batched)
			require.NoError(t, held.Release(t.Context()))
			requireAllRun(t, writer)
			requireAllRun(t, reader, batched)
		})
	}
}

func TestWriterThatGivesUpRemovesDuplicateEntry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		first := testenv.Acquire(t, p.read, "n")
		writer := testenv.Wait(t, p.write, "n")
		_, queue := keys("n")
		testenv.Must(w.Mini.Push(queue, testenv.Must(w.Mini.List(queue))[0]))
		writer.Cancel()
		synctest.Wait()
		requireFree(t, p.read)
		testenv.Release(t, first)
	})
}

func TestReaderBehindWriterIsNotToldThatLockNeverExpires(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w, lock.WithOwner("me"))
		first := testenv.Acquire(t, p.read, "n")
		writer := testenv.Wait(t, p.write, "n")
		_, err := p.read.With(lock.WithMaxWait(time.Second)).Acquire(t.Context(), "n")
		var refusal *lock.Error
		require.ErrorAs(t, err, &refusal)
		require.Zero(t, refusal.Holder.Remaining)
		testenv.Release(t, first)
		requireAllRun(t, writer)
	})
}

func TestExpiredWriterAdmitsAllQueuedReaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		requireFree(t, direct(t, w, lock.WithMinHold(time.Second)).write)
		head, next := testenv.Wait(t, direct(t, w).read, "n"), testenv.Wait(t, direct(t, w).read, "n")
		first := head.Lock(t)
		requireAllRun(t, next)
		testenv.Release(t, first)
	})
}

func TestWriterWhoseMessageIsLostRunsAtNextCheck(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		reader := testenv.Acquire(t, direct(t, w).read, "n")
		writer := testenv.Wait(t, newProcess(t, w.Client).write, "n")
		w.Proxy.Cut()
		testenv.Release(t, reader)
		advance(atCheck)
		requireAllRun(t, writer)
	})
}

func TestDuplicateEntryDoesNotShortenReadersLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		first := testenv.Acquire(t, p.write, "n")
		waiter := testenv.Wait(t, p.read, "n")
		_, queue := keys("n")
		entry := testenv.Must(w.Mini.List(queue))[0]
		testenv.Release(t, first)
		reader := waiter.Lock(t)

		advance(2 * time.Second) // an entry this old is given a short grant
		writer := testenv.Wait(t, p.write, "n")
		next := testenv.Wait(t, p.read, "n") // subscribes to the entry's channel
		testenv.Must(w.Mini.Lpush(queue, entry))
		requireHeld(t, p.read)
		info := testenv.Must(p.read.Inspect(t.Context(), "n"))
		require.Greater(t, info.Remaining, time.Until(reader.Deadline())+testenv.TimeToStop(testenv.TTL))
		testenv.Release(t, reader)
		requireAllRun(t, writer)
		requireAllRun(t, next)
	})
}

func TestNeitherSideStarvesUnderContention(t *testing.T) {
	const hold, run = 10 * time.Millisecond, time.Second
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		a, b := direct(t, w), direct(t, w)
		var guard sync.RWMutex // its Try methods fail if conflicting holders overlap
		var all sync.WaitGroup
		compete := func(l *lock.Locker, enter func() bool, leave func()) {
			for w.Elapsed() < run {
				asked := time.Now()
				assert.NoError(t, l.Do(t.Context(), "n", func(context.Context) error {
					assert.LessOrEqual(t, time.Since(asked), 4*hold, "both writers, and the readers after each")
					if assert.True(t, enter()) {
						time.Sleep(hold)
						leave()
					}
					return nil
				}))
			}
		}
		for _, p := range []process{a, b} {
			all.Go(func() { compete(p.write, guard.TryLock, guard.Unlock) })
			for range 5 {
				all.Go(func() { compete(p.read, guard.TryRLock, guard.RUnlock) })
			}
		}
		all.Wait()
	})
}

// The writers share a Locker, and each gives up after later ones have arrived.
func TestReaderWaitsOnlyForWritersAheadOfIt(t *testing.T) {
	const maxWait, interval = 600 * time.Millisecond, 200 * time.Millisecond
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		slow := testenv.Acquire(t, p.read, "n")
		var writers sync.WaitGroup
		writers.Go(func() {
			for range 25 {
				writers.Go(func() {
					_, err := p.write.With(lock.WithMaxWait(maxWait)).Acquire(t.Context(), "n")
					assert.ErrorIs(t, err, lock.ErrHeld)
				})
				time.Sleep(interval)
			}
		})
		for range 4 {
			advance(interval + time.Millisecond)
			asked := time.Now()
			require.NoError(t, p.read.Do(t.Context(), "n", succeed))
			assert.LessOrEqual(t, time.Since(asked), maxWait)
		}
		writers.Wait()
		testenv.Release(t, slow)
	})
}

func TestWriterInheritsEntryThatWasMadeWhileItWaited(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p := direct(t, w)
		first := testenv.Acquire(t, p.read, "n")
		writers := testenv.Waiters(t, p.write, "n", 1)
		advance(time.Millisecond)
		writers = append(writers, testenv.Waiters(t, p.write, "n", 2)...)
		advance(time.Millisecond)
		writers[0].Cancel() // the second writer makes a new entry
		advance(time.Millisecond)
		reader := testenv.Wait(t, p.read, "n")
		writers[1].Cancel()
		requireNoneRuns(t, reader)
		testenv.Release(t, first)
		requireAllRun(t, writers[2])
		requireAllRun(t, reader)
	})
}

// The readers release a while they wait, and then all want it back at once.
func TestStalledReadersKeepTheirTurn(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		p, holder := newProcess(t, w.Client), testenv.Acquire(t, direct(t, w).write, "z")
		w.Proxy.Latency(time.Millisecond)
		done := make(chan error, 10)
		for range cap(done) {
			go func() {
				done <- p.read.DoAll(t.Context(), []string{"a", "z"}, func(context.Context) error { return nil })
			}()
		}
		time.Sleep(500 * time.Millisecond)
		writer := testenv.Wait(t, direct(t, w).write, "z")
		testenv.Release(t, holder)
		time.Sleep(500 * time.Millisecond)
		assert.Len(t, done, cap(done))
		requireAllRun(t, writer)
		for range cap(done) {
			require.NoError(t, <-done)
		}
	})
}
