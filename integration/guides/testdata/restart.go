package guides

// This file takes the manual's settings through a restart in which the primary
// loads its data for longer than a TTL.

import (
	"fmt"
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

const (
	longTTL     = 30 * time.Second // of the variant for jobs, and its grace period
	shortPeriod = 3 * time.Second  // of the variant for requests
	resumeLimit = 2 * time.Second  // after a promotion, apart from a grace period
)

// Without a replica, the load is an outage.
func restartOnlyServerSlowly(t *testing.T) {
	t.Parallel()
	r := newTrial(t, "One server")
	r.saveSettings()
	basic, strict := r.holdBoth()
	finish := r.primary.RestartSlowly(t)
	require.ErrorContains(t, r.rival.basic.TryDo(t.Context(), freeName, succeed), "LOADING")
	r.requireLost(basic)
	r.requireLost(strict)
	finish()
	require.NoError(t, r.rival.basic.Do(t.Context(), freeName, succeed))
	require.NoError(t, r.rival.short[0].Do(t.Context(), requestName, succeed))
}

// A replica takes over. Under Sentinel, that needs the delayed start of docs/operations.md.
func restartPrimarySlowly(title string) func(*testing.T) {
	return func(t *testing.T) {
		t.Parallel()
		r, ctx := newTrial(t, title), t.Context()
		var application process // it takes no locks, so the library does not reload its slot map
		require.NoError(t, page[title].connect(r.addrs, &application))
		defer application.client.Close()
		increment := func() bool { return application.client.Incr(ctx, tag+"counter").Err() == nil }
		held := r.holdInEveryPhase()
		delayed := r.sentinels != nil
		if delayed {
			leaveOneCandidate(t, r.sentinels)
		}
		require.True(t, increment())

		began := time.Now()
		var finish func()
		if delayed {
			r.primary.Kill()
		} else {
			finish = r.primary.RestartSlowly(t)
		}
		var calls sync.WaitGroup
		var basic, strict, own time.Duration // until each kind of call succeeds
		measure := func(took *time.Duration, call func() bool) {
			calls.Go(func() {
				assert.Eventually(t, call, patience, 50*time.Millisecond)
				*took = time.Since(began)
			})
		}
		measure(&basic, func() bool { return r.rival.basic.Do(ctx, tag+freeName, succeed) == nil })
		measure(&strict, func() bool { return r.rival.short[0].Do(ctx, requestName, succeed) == nil })
		measure(&own, increment)
		var failover time.Duration
		measure(&failover, r.promoted())
		if delayed {
			runExecStartPre(t)
			finish = r.primary.RestartSlowly(t)
		}
		calls.Wait()
		t.Logf("the failover took %v; calls resumed after %v (basic), %v (strict) and %v (the application's own)",
			failover, basic, strict, own)
		assert.Less(t, basic, failover+resumeLimit)
		assert.Less(t, strict, failover+resumeLimit+shortPeriod)
		assert.Less(t, own, failover+2*resumeLimit)

		for _, lk := range held {
			r.await("a renewal a TTL after the restart", func() bool {
				return lk.Deadline().After(began.Add(2*longTTL)) || !lk.Valid()
			})
		}
		require.ErrorIs(t, r.rival.basic.TryDo(ctx, held[0].Name(), succeed), lock.ErrHeld)
		finish()
		for _, lk := range held {
			assert.NoError(t, lk.Release(ctx))
		}
	}
}

// holdInEveryPhase acquires basic and strict locks that are renewed at different times.
func (r *trial) holdInEveryPhase() (held []*lock.Lock) {
	require.NoError(r.t, r.acquire(r.holder.jobs, strictName).Release(r.t.Context())) // the first grace period
	for i, tick := 0, time.Tick(longTTL/3/20); i < 20; i++ {
		held = append(held, r.acquire(r.holder.basic, fmt.Sprint(basicName, i)),
			r.acquire(r.holder.jobs, fmt.Sprint(strictName, i)))
		<-tick
	}
	return held
}

// promoted returns a check of whether the replica is the primary, and any Sentinels report that.
func (r *trial) promoted() func() bool {
	wants := map[*redis.Client]string{r.replica.Client(r.t): "role:master"}
	for _, sentinel := range r.sentinels {
		wants[sentinel.Client(r.t)] = r.replica.Addr()
	}
	return func() bool {
		for admin, want := range wants {
			if !strings.Contains(admin.Info(r.t.Context()).Val(), want) {
				return false
			}
		}
		return true
	}
}

// awaitInfo waits until a section of a server's INFO contains want.
func (r *trial) awaitInfo(server *redistest.Server, section, want string) {
	admin := server.Client(r.t)
	r.await(want, func() bool { return strings.Contains(admin.Info(r.t.Context(), section).Val(), want) })
}
