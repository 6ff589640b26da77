package bounds

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

const (
	ttl            = 10 * time.Second // the default
	bystanderDelay = 50 * time.Millisecond
	maxOutage      = ttl / 2
)

// A role says who makes a call.
type role string

const (
	callers   role = "callers"   // the cell's load
	neighbor  role = "neighbor"  // one TryDo on the callers' Locker
	bystander role = "bystander" // one TryDo on an idle Locker of the same client
)

var roles = []role{callers, neighbor, bystander}

// A result is what happened in a cell.
type result struct {
	Calls map[role]*tally
	Lost  int // held locks
}

// A tally sums up the calls of one role.
type tally struct {
	Failed  int
	Slowest time.Duration
	errs    []error
}

func (r result) String() (s string) {
	for _, who := range roles {
		s += fmt.Sprintf("%s: %d failed, %v; ", who, r.Calls[who].Failed, r.Calls[who].Slowest.Round(time.Millisecond))
	}
	return s + fmt.Sprintf("%d locks lost", r.Lost)
}

// measure runs a cell. Cells cannot run in parallel, because go-redis keeps
// timers in a sync.Pool, and a timer must not pass to another bubble.
func (s servers) measure(t *testing.T, c cell) (r result) {
	addrs := s.reset(t, c.topology)
	if c.call.strict {
		skipGracePeriod(t, s[c.topology][0])
	}
	runtime.GC() // two collections empty that pool
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, c, addrs)
		r = w.run(w.prepare(w.locker(w.connect(addrs))))
	})
	if c.checksOnlyHeldLocks() {
		r.Calls = perfect.Calls
	}
	return r
}

// prepare returns the users of each role, ready for their calls. other belongs to
// another process.
func (w *world) prepare(other *lock.Locker) map[role][]*user {
	ctx, shared := w.t.Context(), w.locker(w.clients)
	users := map[role][]*user{
		neighbor:  {{Locker: shared, name: otherShard + "neighbor"}},
		bystander: {{Locker: w.locker(w.clients), name: otherShard + "bystander"}},
	}
	holders := users[bystander]
	if w.caller == usedLocker || w.caller == fewLockers {
		holders = slices.Concat(holders, users[neighbor])
	}
	lockers := []*lock.Locker{shared}
	for w.caller == fewLockers && len(lockers) < few {
		l := w.locker(w.clients)
		require.NoError(w.t, l.Do(ctx, firstShard+"first", noWork))
		lockers = append(lockers, l)
	}
	for _, u := range holders {
		for _, shard := range []string{firstShard, otherShard} {
			require.NoError(w.t, u.Do(ctx, shard+u.name, noWork))
			require.NoError(w.t, u.keep(u.Acquire(ctx, shard+u.name+":held")))
		}
	}
	var all sync.WaitGroup
	for i := range w.load {
		u := &user{other: other, rdb: w.clients[0], index: i, name: fmt.Sprint(firstShard, i)}
		u.Locker = lockers[i%len(lockers)]
		if w.caller == lockerPerCall {
			u.Locker = w.locker(w.clients)
		}
		u.Locker = u.With(lock.WithMaxWait(w.call.maxWait))
		if w.call.strict {
			u.Locker = u.With(strictOptions...)
		}
		users[callers] = append(users[callers], u)
		if w.call.prepare != nil {
			all.Go(func() { assert.NoError(w.t, w.call.prepare(ctx, u)) })
		}
	}
	all.Wait()
	if w.caller != newLocker {
		w.fillPools()
	}
	time.Sleep(10 * fastRoundTrip) // for the replies that Redlock did not wait for
	return users
}

// run makes all calls in the fault, and then watches the held locks for a TTL.
func (w *world) run(users map[role][]*user) result {
	r := result{Calls: map[role]*tally{}}
	endOutage, began := w.beginFault(), time.Now()
	var mu sync.Mutex // guards the tallies
	var all sync.WaitGroup
	for _, who := range roles {
		sum, call, deadline := new(tally), w.callOf(who), w.deadline(who)
		r.Calls[who] = sum
		for _, u := range users[who] {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(w.t.Context(), cmp.Or(deadline, 5*time.Minute))
				defer cancel()
				start := time.Now()
				err := call.run(ctx, u)
				mu.Lock()
				defer mu.Unlock()
				sum.Slowest = max(sum.Slowest, time.Since(start))
				if err != nil {
					sum.Failed++
					sum.errs = append(sum.errs, err)
				}
			})
		}
		time.Sleep(bystanderDelay)
	}
	all.Wait()
	survivable := !w.isOutage() || time.Since(began) <= maxOutage
	if w.isOutage() {
		endOutage()
	}
	time.Sleep(ttl)
	for _, u := range slices.Concat(users[callers], users[neighbor], users[bystander]) {
		for _, lk := range u.held {
			if survivable && !lk.Valid() {
				r.Lost++
			}
		}
	}
	for _, rdb := range w.clients {
		_ = rdb.Close() // so the releases below only stop the renewals
	}
	for _, u := range slices.Concat(users[callers], users[neighbor], users[bystander]) {
		all.Go(func() { _ = u.held.Release(w.t.Context()) })
	}
	all.Wait()
	return r
}

func (c cell) callOf(who role) *call {
	if who == callers {
		return c.call
	}
	return tryDo
}

// deadline returns the deadline that may end a role's calls, or zero.
func (c cell) deadline(who role) time.Duration {
	call := c.callOf(who)
	if call.waits && !c.reachable(who) {
		return cmp.Or(call.deadline, 3*time.Second)
	}
	return call.deadline
}
