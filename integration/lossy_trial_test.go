package integration

// This file runs one lossy fault under contention. Each Locker has its own
// client and stands for a process. They run in the test's process, so overlaps
// are detected exactly, without timestamps or tolerances.

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

const (
	lossyPrefix = "{lossy}:"
	// contenderPause bounds a contender's hold time and its polling interval.
	contenderPause = 150 * time.Millisecond
)

// The holder keeps three locks across the fault, which differ in what the
// checkpoint has for them. A fourth changes hands all the time.
const (
	ownToken   = "own-token"
	staleToken = "stale-token" // an earlier holder's
	noToken    = "no-token"
	busyName   = "busy"

	holderLocks = 3
)

// trialResult is what one fault did.
type trialResult struct {
	overlaps []string
	held     int           // the holder's locks that were valid at the fault
	kept     int           // those that outlasted it and were released without error
	restored int           // the holder's Restored events
	pause    time.Duration // from the fault until both rivals had the busy lock again
}

// trial records the grants around one fault.
type trial struct {
	t          *testing.T
	kind       lockKind
	contenders sync.WaitGroup

	mu       sync.Mutex // guards all below
	valid    []holding  // as of the latest grant
	overlaps []string
	grants   map[claim]time.Time   // the first grant since resetGrants
	fences   map[string]lock.Fence // the latest of each name and permit
}

// claim is one process's interest in one name.
type claim struct {
	locker contender
	name   string
}

// runTrial injects d's fault. It fails the test unless the fault loses a write
// and every waiting rival gets every lock afterwards.
func runTrial(t *testing.T, d *deployment, kind lockKind, opts []lock.Option) (r trialResult) {
	tr := &trial{t: t, kind: kind, grants: map[claim]time.Time{}, fences: map[string]lock.Fence{}}
	ctx, stop := context.WithTimeout(t.Context(), 5*adminTimeout)
	defer func() {
		stop()
		tr.contenders.Wait()
		r.overlaps = tr.overlaps
	}()

	opts = append(opts,
		lock.WithTTL(d.ttl), lock.WithPrefix(lossyPrefix), lock.WithLogger(slog.New(slog.DiscardHandler)))
	if d.connectHolder == nil {
		d.connectHolder = d.connect
	}
	var restored atomic.Int64
	holder := kind.newContender(d.connectHolder(), rand.N(2) == 0, opts...)
	holder.Locker = holder.With(lock.WithObserver(func(e lock.Event) {
		if e.Kind == lock.Restored && e.Name != busyName {
			restored.Add(1)
		}
	}))
	rivals := []contender{kind.newContender(d.connect(), false, opts...), kind.newContender(d.connect(), true, opts...)}
	poller := kind.newContender(d.connect(), !holder.reads, opts...)
	oldEnough := time.Now().Add(d.lockerAge)
	contend := func(name string) {
		// A second goroutine on one Locker adds handoffs.
		for _, l := range append(rivals, rivals[0]) {
			tr.contenders.Go(func() { tr.waitRepeatedly(ctx, claim{l, name}) })
		}
		tr.contenders.Go(func() { tr.pollRepeatedly(ctx, claim{poller, name}) })
	}

	held := []*lock.Lock{tr.acquire(ctx, claim{holder, ownToken})}
	earlier := tr.acquire(ctx, claim{rivals[0], staleToken})
	contend(ownToken)
	contend(busyName)
	tr.contenders.Go(func() { tr.waitRepeatedly(ctx, claim{holder, busyName}) })
	tr.awaitGrants(rivals, busyName)
	time.Sleep(time.Until(oldEnough))
	time.Sleep(rand.N(d.ttl / 3)) // varies the phase of the renewals

	const savedKey, lostKey = lossyPrefix + "saved", lossyPrefix + "lost"
	ask(t, d.before, "SET", savedKey, 1)
	if d.checkpoint != nil {
		d.checkpoint()
	}
	ask(t, d.before, "SET", lostKey, 1)
	_ = earlier.Release(ctx) // if this fails, the holder has one lock fewer
	held = append(held, tr.tryAcquire(ctx, holder, staleToken, noToken)...)
	contend(staleToken)
	contend(noToken)
	time.Sleep(rand.N(2 * contenderPause))

	held = slices.DeleteFunc(held, lockEnded)
	r.held = len(held)
	injected := time.Now()
	d.inject()
	tr.resetGrants()
	defer func() {
		if t.Failed() {
			t.Log("old primary:", ask(t, d.before, "INFO", "replication"))
			t.Log("new primary:", ask(t, d.after, "INFO", "replication"))
		}
	}()
	// By then the leases from before the fault and the grace period are over,
	// and the rivals have had time to acquire a lock that is wrongly free.
	settled := time.Now().Add(d.ttl * 4 / 3)

	if d.finishLoad != nil {
		require.True(t, pollUntil(d.ttl+resumeLimit, func() bool { return tr.isGranted(busyName) }), "no grant")
		defer d.finishLoad()
	}
	r.pause = tr.awaitGrants(rivals, busyName).Sub(injected)
	allLost := func() bool { return !slices.ContainsFunc(held, (*lock.Lock).Valid) }
	pollUntil(time.Until(settled), allLost)
	for _, lk := range held {
		if lk.Release(ctx) == nil {
			r.kept++
		}
	}
	tr.awaitGrants(rivals, ownToken, staleToken, noToken)
	r.restored = int(restored.Load())

	keys, err := d.after.Client(t).Keys(ctx, "*").Result()
	require.NoError(t, err)
	require.NotContains(t, keys, lostKey, "the fault lost no write")
	require.Equal(t, d.checkpoint != nil, slices.Contains(keys, savedKey), "old data survived")
	return r
}

func lockEnded(lk *lock.Lock) bool { return !lk.Valid() }

// record notes a grant, and an overlap if valid grants of the name exclude it. It
// fails the test if the grant has a fence that does not rise.
func (tr *trial) record(c claim, lk *lock.Lock) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.valid = slices.DeleteFunc(tr.valid, func(h holding) bool { return !h.Valid() })
	others := slices.DeleteFunc(slices.Clone(tr.valid), func(h holding) bool { return h.Name() != c.name })
	granted := holding{lk, c.locker.reads}
	// A lock never becomes valid again, so lk was valid when the others were.
	if tr.kind.excludes(others, granted) && lk.Valid() {
		tr.overlaps = append(tr.overlaps, fmt.Sprintf("%s was granted %v before its holder's deadline",
			c.name, time.Until(others[0].Deadline())))
	}
	if lk.Fence() != 0 && lk.Valid() { // an expired grant may be recorded out of order
		of := fmt.Sprint(c.name, "/", tr.kind.permit(granted))
		assert.Greater(tr.t, lk.Fence(), tr.fences[of], "fence of %s", of)
		tr.fences[of] = lk.Fence()
	}
	tr.valid = append(tr.valid, granted)
	if tr.grants[c].IsZero() {
		tr.grants[c] = time.Now()
	}
}

func (tr *trial) resetGrants() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	clear(tr.grants)
}

// isGranted reports whether any Locker has been granted name since resetGrants.
func (tr *trial) isGranted(name string) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for c := range tr.grants {
		if c.name == name {
			return true
		}
	}
	return false
}

// awaitGrants waits until each Locker has been granted each name, and returns
// when that was complete.
func (tr *trial) awaitGrants(lockers []contender, names ...string) (last time.Time) {
	tr.t.Helper()
	for i, l := range lockers {
		for _, name := range names {
			require.True(tr.t, pollUntil(adminTimeout, func() bool {
				tr.mu.Lock()
				defer tr.mu.Unlock()
				at, ok := tr.grants[claim{l, name}]
				if at.After(last) {
					last = at
				}
				return ok
			}), "rival %d was not granted %s", i, name)
		}
	}
	return last
}

func (tr *trial) acquire(ctx context.Context, c claim) *lock.Lock {
	tr.t.Helper()
	lk, err := c.locker.Acquire(ctx, c.name)
	require.NoError(tr.t, err)
	tr.record(c, lk)
	return lk
}

// tryAcquire acquires free names concurrently. It omits those that fail, as they
// do under WithReplicas once replication has stopped.
func (tr *trial) tryAcquire(ctx context.Context, l contender, names ...string) []*lock.Lock {
	locks := make([]*lock.Lock, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			if lk, err := l.TryAcquire(ctx, name); err == nil {
				tr.record(claim{l, name}, lk)
				locks[i] = lk
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(locks, func(lk *lock.Lock) bool { return lk == nil })
}

// waitRepeatedly contends with Acquire, which no fault may cause to fail.
func (tr *trial) waitRepeatedly(ctx context.Context, c claim) {
	for {
		lk, err := c.locker.Acquire(ctx, c.name)
		if err != nil {
			assert.Error(tr.t, ctx.Err(), "Acquire gave up: %v", err)
			return
		}
		tr.holdBriefly(ctx, c, lk)
	}
}

// pollRepeatedly contends with TryAcquire, which finds a lost key sooner than a
// queued waiter does.
func (tr *trial) pollRepeatedly(ctx context.Context, c claim) {
	for ctx.Err() == nil {
		if lk, err := c.locker.TryAcquire(ctx, c.name); err == nil {
			tr.holdBriefly(ctx, c, lk)
		}
		time.Sleep(rand.N(contenderPause))
	}
}

func (tr *trial) holdBriefly(ctx context.Context, c claim, lk *lock.Lock) {
	tr.record(c, lk)
	time.Sleep(rand.N(contenderPause))
	_ = lk.Release(ctx) // the fault may have taken the lock or the server
}
