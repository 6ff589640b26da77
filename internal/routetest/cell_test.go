package routetest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/rwlock"
)

// routeSlack bounds what should happen promptly: a grant once the name is free.
const routeSlack = 25 * time.Millisecond

// leaseTerms must be equal on both sides for a local handoff.
type leaseTerms struct {
	ttl, grace, timeToStop          time.Duration
	replicas, majority              int
	fenced, clockFenced, noHandoffs bool
	owner                           string
}

// actor is a Locker and what its options lead the test to expect.
type actor struct {
	*lock.Locker
	leaseTerms
	name, prefix              string
	maxHold, minHold, maxWait time.Duration
	linger                    time.Duration
	timeToStopIsSet, observed bool
	events                    []lock.Event // read only after Wait
}

func newActor(name string, base *lock.Locker, options []routeOption) *actor {
	a := &actor{Locker: base, name: name, ttl: testenv.TTL}
	for _, o := range options {
		a.Locker = a.With(o.apply(a))
	}
	if !a.timeToStopIsSet {
		a.timeToStop = testenv.TimeToStop(a.ttl)
	}
	return a
}

// newReader returns an actor on the read side of a read-write lock.
func newReader(name string, rdb redis.UniversalClient, options []routeOption) *actor {
	read, _ := rwlock.New(rdb)
	a := newActor(name, read, options)
	a.fenced, a.clockFenced = false, false
	return a
}

// cell is one run of a store, a route and a mix of options.
type cell struct {
	t       *testing.T
	store   routeStore
	route   lockRoute
	servers []*miniredis.Miniredis
	memory  *locktest.Memory

	holder, waiter *actor
	rival          *actor // another process, which probes the lock

	contested string     // the name that the holder has
	previous  *lock.Lock // the holder's lock
	token     string     // the holder's token, as Inspect reports it
	due       time.Time  // when the waiter should get the lock
	granted   time.Time  // when it did
	locks     lock.Locks // the waiter's locks
}

// runCell holds the lock beyond its TTL. MinHold shows only after an early
// release, so it adds a second run.
func runCell(t *testing.T, store routeStore, route lockRoute, mix optionMix) {
	var minHold bool
	synctest.Test(t, func(t *testing.T) {
		c := newCell(t, store, route, mix)
		if c.checkRefusal(c.waiter, mix.waiter) || c.checkRefusal(c.holder, mix.holder) {
			return
		}
		minHold = c.holder.minHold > 0 || c.waiter.minHold > 0
		c.run(true)
	})
	if minHold {
		synctest.Test(t, func(t *testing.T) { newCell(t, store, route, mix).run(false) })
	}
}

func newCell(t *testing.T, store routeStore, route lockRoute, mix optionMix) *cell {
	// Let the background work of a failed cell end before the bubble does.
	t.Cleanup(func() { time.Sleep(2 * time.Hour) })
	c := &cell{t: t, store: store, route: route, contested: route.names[len(route.names)-1]}
	var clients []redis.UniversalClient
	for i := range store.servers {
		c.servers = append(c.servers, redistest.Mini(t))
		clients = append(clients, redistest.MiniClient(t, c.servers[i], func(o *redis.Options) {
			o.Addr = fmt.Sprintf("127.0.0.1:%d", 7000+i) // never dialled; Redlock compares them
			o.ReadBufferSize, o.WriteBufferSize, o.DisableIdentity = 1024, 1024, true
		}))
	}
	memory := locktest.New(t)
	c.memory = memory
	base, name := store.newLocker(clients, memory), "first"
	c.holder = newActor(name, base, mix.holder)
	// A ticket stays on its side.
	if (store.holderReads && !route.ticket) || (store.waiterReads && route.ticket) {
		c.holder = newReader(name, clients[0], mix.holder)
	}
	if !route.local {
		base, name = store.newLocker(clients, memory), "second"
	}
	c.waiter = newActor(name, base, mix.waiter)
	if store.waiterReads {
		c.waiter = newReader(name, clients[0], mix.waiter)
	}
	shared := slices.DeleteFunc(slices.Clone(mix.waiter), func(o routeOption) bool {
		return (o.group != keyGroup && o.group != "fence") || slices.Contains(store.refuses, o.name)
	})
	c.rival = newActor("rival", store.newLocker(clients, memory), shared)
	if c.hasGrace() || c.holder.replicas > 0 || c.waiter.replicas > 0 {
		for _, server := range c.servers {
			testenv.Replicate(t, server)
		}
	}
	return c
}

func (c *cell) hasGrace() bool { return c.holder.grace > 0 || c.waiter.grace > 0 }

// checkRefusal reports whether the store lacks one of a's options. If so, the
// route must fail at once, name the option and change nothing.
func (c *cell) checkRefusal(a *actor, options []routeOption) bool {
	var refused []string
	for _, o := range options {
		if slices.Contains(c.store.refuses, o.name) {
			refused = append(refused, o.functions()...)
		}
	}
	if len(refused) == 0 {
		return false
	}
	t, ctx := c.t, c.t.Context()
	var held lock.Locks
	for c.route.wait > 0 && len(held) < c.store.permits {
		held = append(held, c.acquire(c.rival.Locker, c.contested))
	}
	var err error
	start := time.Now()
	if c.route.ticket && c.store.handover {
		ticket := testenv.Must(c.acquire(c.rival.Locker, c.contested).Handover(ctx))
		_, err = a.Resume(ctx, ticket)
		require.NoError(t, c.rival.ReleaseTicket(ctx, ticket), "the ticket is unused")
	} else {
		err = c.do(testenv.Within(t), a, succeed)
	}
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.Regexp(t, strings.Join(refused, "|"), err)
	require.Zero(t, time.Since(start))
	require.NoError(t, held.Release(ctx))
	c.checkNothingLeft()
	return true
}

// awaitFirstGracePeriod starts the period of a new server, and waits it out.
func (c *cell) awaitFirstGracePeriod() {
	majority := lock.WithMajority(max(c.holder.majority, c.waiter.majority))
	_, err := c.rival.With(lock.WithGracePeriod(routeGrace), majority).TryAcquire(c.t.Context(), c.contested)
	require.ErrorIs(c.t, err, lock.ErrGracePeriod)
	advanceTo(time.Now().Add(routeGrace))
}

// run follows the waiter's lock from the grant until the name is free again.
func (c *cell) run(long bool) {
	t := c.t
	if c.hasGrace() && len(c.servers) > 0 {
		c.awaitFirstGracePeriod()
	}
	var spare lock.Locks // occupy all permits of a semaphore but one
	for _, name := range slices.Repeat(c.route.names, c.store.permits-1) {
		spare = append(spare, c.acquire(c.rival.With(lock.WithTTL(24*time.Hour)), name))
	}
	c.previous = c.acquire(c.holder.Locker, c.contested)
	if c.route.ticket && !c.store.handover {
		c.checkHandoverRefused()
		return
	}

	err := c.obtain(func(ctx context.Context) error {
		c.checkGrant(ctx)
		if long {
			c.checkLifetime(ctx)
		}
		return nil
	})
	end := lock.Released
	if long && c.waiter.maxHold > 0 {
		end = lock.Lost
		require.ErrorIs(t, err, lock.ErrLost)
	} else {
		require.NoError(t, err)
		c.checkMinHold()
		advanceTo(time.Now().Add(c.waiter.linger))
	}
	c.checkFree()
	require.NoError(t, spare.Release(t.Context()))
	c.checkNothingLeft()
	if c.waiter.observed {
		c.checkEvents(long, end)
	}
}

// obtain ends the holder's lock and runs fn under the waiter's.
func (c *cell) obtain(fn func(context.Context) error) error {
	t, ctx := c.t, c.t.Context()
	c.due = time.Now().Add(max(c.route.delay+c.route.wait, c.holder.minHold))
	advanceTo(time.Now().Add(c.route.delay))
	switch {
	case c.route.ticket:
		ticket, err := c.previous.Handover(ctx)
		require.NoError(t, err)
		c.due = time.Now().Add(200 * time.Millisecond)
		advanceTo(c.due)
		c.checkExcluded()
		lk, err := c.waiter.Resume(ctx, ticket)
		require.NoError(t, err)
		return lk.Do(fn)
	case c.route.wait > 0:
		if c.route.wait > c.holder.ttl { // outlast the holder's own MaxHold
			require.NoError(t, c.previous.Extend(ctx, 2*c.route.wait))
		}
		released := make(chan struct{})
		defer func() { <-released }()
		time.AfterFunc(c.route.wait, func() {
			defer close(released)
			c.releaseToWaiter()
		})
	default:
		info, err := c.rival.Inspect(ctx, c.contested)
		require.NoError(t, errors.Join(err, c.previous.Release(ctx)))
		c.token = info.Token
		if !c.route.local {
			c.due = c.due.Add(c.holder.linger)
		}
		advanceTo(c.due.Add(2 * time.Millisecond))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	giveUp := time.AfterFunc(5*time.Second, cancel)
	return c.do(ctx, c.waiter, func(ctx context.Context) error { giveUp.Stop(); return fn(ctx) })
}

// do runs section while a holds the names of the route.
func (c *cell) do(ctx context.Context, a *actor, section func(context.Context) error) error {
	if len(c.route.names) > 1 {
		return a.DoAll(ctx, c.route.names, section)
	}
	return a.Do(ctx, c.contested, section)
}

// releaseToWaiter runs in a goroutine of its own while the waiter is blocked.
func (c *cell) releaseToWaiter() {
	info, err := c.rival.Inspect(c.t.Context(), c.contested)
	c.token = info.Token
	if c.store.queues && !c.route.local && info.Waiting != 1 {
		c.t.Errorf("%d queue entries, want 1", info.Waiting)
	}
	if err := errors.Join(err, c.previous.Release(c.t.Context())); err != nil {
		c.t.Error(err)
	}
}

// origin returns where the waiter's lock of the contested name should come
// from.
func (c *cell) origin() lock.Origin {
	lingers := c.route.local && c.holder.linger > 0
	switch {
	case c.route.wait == 0 && !lingers, c.holder.minHold > 0:
		return lock.Free
	case c.route.local && c.store.handoff:
		if c.holder.leaseTerms == c.waiter.leaseTerms && !c.waiter.noHandoffs {
			return lock.Handoff
		}
	case c.store.queues:
		return lock.Passed
	}
	return lock.Free
}

func (c *cell) checkHandoverRefused() {
	_, err := c.previous.Handover(c.t.Context())
	require.ErrorIs(c.t, err, errors.ErrUnsupported)
	_, err = c.waiter.Resume(c.t.Context(), "token:a")
	require.ErrorIs(c.t, err, errors.ErrUnsupported)
	require.True(c.t, c.previous.Valid(), "a refused handover keeps the lock")
}

// checkGrant checks the time, route, lease, owner and fence of a new grant.
func (c *cell) checkGrant(ctx context.Context) {
	t, w := c.t, c.waiter
	c.granted = time.Now()
	require.False(t, c.previous.Valid(), "two holders")
	require.WithinRange(t, c.granted, c.due, c.due.Add(routeSlack), "time of the grant")
	advanceTo(c.granted.Add(routeSlack))
	for _, name := range c.route.names {
		lk, ok := lock.FromContextByName(ctx, name)
		require.True(t, ok)
		c.locks = append(c.locks, lk)
		info, err := c.rival.Inspect(t.Context(), name)
		require.NoError(t, err)
		left := time.Until(lk.Deadline()) + w.timeToStop
		require.Greater(t, left, w.ttl*6/10, "a lease is renewed after a third of the TTL")
		require.GreaterOrEqual(t, info.Remaining, left, "the key outlasts the deadline and the time to stop")
		require.LessOrEqual(t, info.Remaining, w.ttl, "a crash blocks others for one TTL at most")
		require.Equal(t, w.owner, info.Owner, "owner")
		require.Equal(t, w.fenced, lk.Fence() > 0, "has a fence")
		if w.clockFenced {
			asked := c.due.Add(-max(c.route.wait, c.holder.minHold))
			require.GreaterOrEqual(t, int64(lk.Fence()), asked.UnixMicro(), "clock fence")
		}
		if name == c.contested {
			require.Equal(t, c.origin() == lock.Handoff, info.Token == c.token, "local handoff")
			require.True(t, !w.fenced || lk.Fence() > c.previous.Fence(), "fences rise")
		}
	}
}

// checkLifetime checks that the lock is renewed, and ends when MaxHold says.
func (c *cell) checkLifetime(ctx context.Context) {
	t, w := c.t, c.waiter
	if w.maxHold == 0 {
		if w.maxWait > 0 && !c.store.waiterReads {
			start := time.Now()
			_, err := w.With(lock.WithObserver(nil)).Acquire(t.Context(), c.contested)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.WithinDuration(t, start.Add(w.maxWait), time.Now(), routeSlack, "MaxWait")
		}
		advanceTo(c.granted.Add(max(w.ttl, c.holder.maxHold) * 11 / 10))
		require.NoError(t, context.Cause(ctx), "renewal")
		c.checkExcluded()
		return
	}
	end := c.granted.Add(max(w.maxHold, w.ttl))
	advanceTo(end.Add(-w.timeToStop - testenv.Drift(w.ttl) - routeSlack))
	require.NoError(t, context.Cause(ctx), "lost before MaxHold")
	c.checkExcluded()
	advanceTo(end.Add(routeSlack - w.timeToStop))
	for _, lk := range c.locks {
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost, "held beyond MaxHold")
		require.ErrorContains(t, context.Cause(lk.Context()), "WithMaxHold")
	}
	if w.timeToStop > 0 {
		advanceTo(c.locks[0].Deadline().Add(w.timeToStop))
		c.checkExcluded()
		advanceTo(end.Add(routeSlack))
	}
	c.checkFree() // although the section has not returned
}

// checkMinHold checks that released names stay locked, and waits that out.
func (c *cell) checkMinHold() {
	if end := c.granted.Add(c.waiter.minHold); time.Now().Before(end) {
		advanceTo(end.Add(-time.Millisecond))
		c.checkExcluded()
		advanceTo(end.Add(routeSlack))
	}
}

func (c *cell) checkExcluded() {
	for _, name := range c.route.names {
		err := c.rival.TryDo(c.t.Context(), name, func(context.Context) error { return nil })
		require.ErrorIs(c.t, err, lock.ErrHeld, "%s is locked", name)
	}
}

func (c *cell) checkFree() {
	for _, lk := range c.locks {
		next := c.acquire(c.rival.Locker, lk.Name())
		require.True(c.t, !c.waiter.fenced || next.Fence() > lk.Fence(), "fences rise")
		require.NoError(c.t, next.Release(c.t.Context()))
	}
}

// checkNothingLeft allows only fence counters and the epoch key.
// locktest.Memory checks itself.
func (c *cell) checkNothingLeft() {
	for _, a := range []*actor{c.holder, c.waiter, c.rival} {
		testenv.Settle(c.t, a.Locker)
	}
	for _, server := range c.servers {
		for _, key := range server.Keys() {
			if c.hasGrace() && strings.Contains(key, "queue:epoch") {
				continue
			}
			require.True(c.t, c.holder.fenced || c.rival.fenced, "%s is left", key)
			require.Contains(c.t, key, "fence", "a key is left")
			require.Contains(c.t, key, c.rival.prefix)
		}
	}
}

// checkEvents checks what the waiter's observer saw of each lock.
func (c *cell) checkEvents(long bool, end lock.EventKind) {
	t, w := c.t, c.waiter
	for _, lk := range c.locks {
		want, origin := []lock.EventKind{lock.Granted, end}, lock.Free
		waited := c.route.wait > 0 && lk.Name() == c.contested
		if lk.Name() == c.contested {
			origin = c.origin()
		}
		if waited {
			want = slices.Insert(want, 0, lock.Waiting)
			if len(c.locks) > 1 { // DoAll first tries all names at once
				want = slices.Insert(want, 0, lock.Refused)
			}
		} else if c.route.wait > 0 { // DoAll releases it during the wait
			want = slices.Insert(want, 0, lock.Granted, lock.Released)
		}
		var got []lock.EventKind
		var fence lock.Fence
		renewed := false
		for _, e := range w.events {
			switch {
			case e.Name != lk.Name(), e.Kind == lock.CleanedUp:
				continue
			case e.Kind == lock.Renewed:
				renewed = true
				continue
			case e.Kind == lock.Granted:
				require.Equal(t, origin, e.From, "origin")
				require.Equal(t, waited, e.Waited)
				require.True(t, fence == 0 || e.Fence > fence, "fences rise")
				fence = e.Fence
				require.Equal(t, w.ttl, e.TTL)
			}
			got = append(got, e.Kind)
		}
		require.Equal(t, want, got, "events")
		require.Equal(t, lk.Fence(), fence)
		if long && (w.maxHold == 0 || w.maxHold > w.ttl) {
			require.True(t, renewed, "no Renewed event")
		}
	}
}

// acquire takes a name that must be free.
func (c *cell) acquire(l *lock.Locker, name string) *lock.Lock {
	synctest.Wait() // Redlock returns before its last node has replied
	lk, err := l.TryAcquire(c.t.Context(), name)
	require.NoError(c.t, err, "%s is free", name)
	c.t.Cleanup(func() { _ = lk.Release(context.Background()) })
	synctest.Wait()
	return lk
}

// advanceTo moves virtual time forward and lets all work that is due finish.
func advanceTo(at time.Time) {
	time.Sleep(time.Until(at))
	synctest.Wait()
}
