package guides

// This file checks what docs/production.md, docs/redis.md and docs/replication.md say about their code.
// TestProductionSettings generates the variable page from them, and systemdUnit from docs/operations.md.

import (
	"context"
	"flag"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

var failover = flag.Bool("failover", false, "also run the steps that wait for whole grace periods")

// section is the code under one heading of the page.
type section struct {
	commands string                                 // for redis-cli
	connect  func(addrs []string, p *process) error // nil if there is no Go code
}

// process holds what the code of a section creates.
type process struct {
	client      redis.UniversalClient
	basic, jobs *lock.Locker
	short       []*lock.Locker // for requests, on each kind of lock
}

// trial is a site with two processes that compete for locks.
type trial struct {
	site
	t             *testing.T
	holder, rival process
}

const (
	basicName, strictName, requestName, freeName = tag + "basic", "strict", "request", "free"

	patience = time.Minute // longer than any TTL or grace period of the page
)

func succeed(context.Context) error { return nil }

func newTrial(t *testing.T, title string) *trial {
	common, replication := page["A running server"].commands, page["The strict Locker"].commands
	require.NotEmpty(t, common)
	require.NotEmpty(t, replication)
	r := &trial{site: sites[title](t), t: t}
	r.configure(t, page[title].commands+common+replication)
	for _, p := range []*process{&r.holder, &r.rival} {
		require.NoError(t, page[title].connect(r.addrs, p))
		t.Cleanup(func() { _ = p.client.Close() })
	}
	return r
}

// impatient is the variant for jobs, with a wait that its period outlasts.
func (p *process) impatient() *lock.Locker { return p.jobs.With(lock.WithMaxWait(5 * time.Second)) }

func TestSections(t *testing.T) {
	for title, s := range page {
		require.Equal(t, s.connect != nil, sites[title] != nil, "%s needs both code and a site", title)
	}
	if *failover {
		t.Run("A managed endpoint moves", moveEndpoint)
		t.Run("One server restarts slowly", restartOnlyServerSlowly)
		t.Run("A delayed start with a long load", restartPrimarySlowly("Sentinel"))
		t.Run("A cluster's primary restarts slowly", restartPrimarySlowly("Cluster"))
		t.Run("Keys expire in a failover", expireKeysInFailover(true))
		t.Run("Keys expire in a failover with the default backlog", expireKeysInFailover(false))
		t.Run("Sentinel's primary crashes", crashPrimary)
		t.Run("Two servers restart in turn", restartInTurn)
		t.Run("A crash without the append-only file", crashWithoutFile)
		t.Run("A delayed start without the append-only file", delayStartWithoutFile)
		t.Run("A delayed start beside the only replica", restartOneOfTwoServers)
		t.Run("One of two servers stays down", loseOneOfTwoServers)
	}
	for title := range sites {
		require.Contains(t, page, title)
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			r := newTrial(t, title)
			r.firstUse()
			if !*failover {
				return
			}
			if r.replica == nil {
				r.restart()
			} else {
				r.failover()
			}
			r.flush()
		})
	}
}

// moveEndpoint leaves the old primary up, without replicas and with its connections.
func moveEndpoint(t *testing.T) {
	t.Parallel()
	r := newTrial(t, "A managed primary with a replica")
	held := r.acquire(r.holder.jobs, strictName)
	enter(t, r.replica, "REPLICAOF NO ONE")
	time.AfterFunc(managedFailover, r.moveAddress)
	var calls sync.WaitGroup
	calls.Go(r.addReplica)
	for left := managedFailover; left > 0; left -= 100 * time.Millisecond {
		if left == time.Second { // at worst, connections are replaced just before the address moves
			enter(t, r.primary, "CLIENT KILL TYPE normal")
		}
		calls.Go(func() { assert.NoError(t, r.holder.short[0].Do(t.Context(), requestName, succeed)) })
		time.Sleep(100 * time.Millisecond)
	}
	calls.Wait()
	r.requireKept(held)
}

func TestSentinelWithPasswords(t *testing.T) {
	s := redistest.StartSentinel(t)
	enter(t, s.Sentinel, "SENTINEL SET main auth-pass data")
	enter(t, s.Primary(t), "CONFIG SET requirepass data")
	enter(t, s.Sentinel, "ACL SETUSER default resetpass >sentinel")
	t.Setenv("REDIS_PASSWORD", "data")
	t.Setenv("SENTINEL_PASSWORD", "sentinel")
	var p process
	require.NoError(t, page["Sentinel"].connect(s.Addrs(), &p))
	defer p.client.Close()
	// The server has just started, and a Sentinel client never counts as local.
	require.NoError(t, p.basic.With(lock.WithGracePeriod(0)).TryDo(t.Context(), basicName, succeed))
}

func (r *trial) firstUse() {
	t, ctx := r.t, r.t.Context()
	basic := r.acquire(r.holder.basic.With(lock.WithClockFencing()), basicName)
	require.Positive(t, basic.Fence())
	require.ErrorIs(t, r.rival.basic.TryDo(ctx, basicName, succeed), lock.ErrHeld)
	require.NoError(t, basic.Release(ctx))

	require.ErrorIs(t, r.holder.jobs.TryDo(ctx, strictName, succeed), lock.ErrGracePeriod)
	for _, l := range r.holder.short {
		require.NoError(t, l.Do(ctx, requestName, succeed))
	}
	if r.third != nil {
		r.third.Pause()
		defer r.third.Resume()
		for _, l := range r.holder.short {
			require.NoError(t, l.TryDo(ctx, requestName, succeed))
		}
	}
	if r.replica != nil {
		r.replica.Pause()
		defer r.replica.Resume()
		for _, l := range r.holder.short {
			require.ErrorIs(t, l.TryDo(ctx, requestName, succeed), lock.ErrNotReplicated)
		}
		require.NoError(t, r.holder.basic.Do(ctx, basicName, succeed))
	}
}

func (r *trial) restart() {
	r.saveSettings()
	basic, strict := r.holdBoth()
	r.awaitAppend()
	r.primary.Restart(r.t)
	require.ErrorIs(r.t, r.rival.impatient().Do(r.t.Context(), freeName, succeed), lock.ErrGracePeriod)
	r.requireKept(basic)
	r.requireKept(strict)
}

func (r *trial) failover() {
	t, ctx := r.t, r.t.Context()
	basic, strict := r.holdBoth()
	admin := r.replica.Client(t)
	r.await("both keys on the replica", func() bool { return len(admin.Keys(ctx, "*lock:*").Val()) == 2 })
	began := time.Now()
	r.failPrimary()
	r.await("a new primary", func() bool { return strings.Contains(admin.Info(ctx).Val(), "role:master") })
	t.Logf("the failover took %v", time.Since(began))
	r.primary = r.replica

	require.NoError(t, r.acquire(r.rival.basic, tag+freeName).Release(ctx))
	t.Logf("a free lock was granted after %v", time.Since(began))
	require.ErrorIs(t, r.rival.basic.TryDo(ctx, basicName, succeed), lock.ErrHeld)
	require.ErrorIs(t, r.rival.impatient().Do(ctx, freeName, succeed), lock.ErrGracePeriod)
	r.requireKept(basic)

	if r.third != nil {
		r.requireKept(strict)
	} else {
		r.requireLost(strict)
		withoutGrace := r.rival.impatient().With(lock.WithGracePeriod(0))
		require.ErrorIs(t, withoutGrace.Do(ctx, freeName, succeed), lock.ErrNotReplicated)
		r.addReplica()
	}
	require.NoError(t, r.acquire(r.rival.jobs, strictName).Release(ctx))
}

func (r *trial) flush() {
	t, ctx := r.t, r.t.Context()
	basic, strict := r.holdBoth()
	enter(t, r.primary, "FLUSHALL")
	require.NoError(t, r.rival.basic.TryDo(ctx, basicName, succeed), "the basic Locker admits a second holder")
	require.ErrorIs(t, r.rival.jobs.TryDo(ctx, strictName, succeed), lock.ErrGracePeriod)
	r.requireKept(strict)
	r.requireLost(basic)
}

func (r *trial) holdBoth() (basic, strict *lock.Lock) {
	strict = r.acquire(r.holder.jobs, strictName)
	return r.acquire(r.holder.basic, basicName), strict
}

// acquire waits for longer than the page's Lockers do.
func (r *trial) acquire(l *lock.Locker, name string) *lock.Lock {
	r.t.Helper()
	held, err := l.With(lock.WithMaxWait(patience)).Acquire(r.t.Context(), name)
	require.NoError(r.t, err)
	return held
}

// requireKept requires that the next renewal succeeds, and releases the lock.
func (r *trial) requireKept(held *lock.Lock) {
	r.t.Helper()
	deadline := held.Deadline()
	r.await("a renewal", func() bool { return held.Deadline().After(deadline) || held.Context().Err() != nil })
	require.NoError(r.t, held.Release(r.t.Context()))
}

func (r *trial) requireLost(held *lock.Lock) {
	r.t.Helper()
	r.await("a loss", func() bool { return held.Context().Err() != nil })
	require.ErrorIs(r.t, held.Release(r.t.Context()), lock.ErrLost)
}

func (r *trial) await(what string, done func() bool) {
	r.t.Helper()
	require.Eventually(r.t, done, patience, 50*time.Millisecond, "waiting for %s", what)
}
