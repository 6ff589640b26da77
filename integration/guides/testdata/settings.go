package guides

// This file runs settings of docs/production.md beside the failures that they prevent.

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// expireKeysInFailover kills a primary that also has the short-lived keys of a rate limiter.
// The promoted replica deletes them all before the third server has attached to it.
func expireKeysInFailover(withSetting bool) func(*testing.T) {
	return func(t *testing.T) {
		t.Parallel()
		r, ctx := newTrial(t, "Sentinel"), t.Context()
		leaveOneCandidate(t, r.sentinels)
		if !withSetting {
			for _, server := range r.servers {
				enter(t, server, "CONFIG SET repl-backlog-size 1mb")
			}
		}
		held := r.acquire(r.holder.jobs, strictName)
		r.write(1000, "data", 0)
		enter(t, r.third, "CONFIG SET key-load-delay 60000") // a full copy takes a minute
		enter(t, r.replica, "CONFIG SET hz 100")             // or the third server sometimes attaches first
		r.write(4000, strings.Repeat("x", 1000), 4*time.Second)

		began := time.Now()
		r.primary.Kill()
		r.await("a renewal or a loss", func() bool {
			return held.Deadline().After(began.Add(longTTL)) || !held.Valid()
		})
		require.Equal(t, withSetting, held.Valid(), "whether the holder has kept its lock")
		stats := r.replica.Client(t).Info(ctx, "stats").Val()
		require.Equal(t, withSetting, strings.Contains(stats, "sync_full:0\r"), stats)
		if withSetting {
			require.NoError(t, r.rival.short[0].Do(ctx, requestName, succeed))
			require.NoError(t, held.Release(ctx))
		}
	}
}

// write stores n keys whose names begin with prefix, and waits until both replicas have them.
func (r *trial) write(n int, prefix string, ttl time.Duration) {
	ctx, pipe := r.t.Context(), r.primary.Client(r.t).Pipeline()
	for i := range n {
		pipe.Set(ctx, fmt.Sprint(prefix, i), 1, ttl)
	}
	replicas := pipe.Do(ctx, "WAIT", 2, 0)
	_, err := pipe.Exec(ctx)
	require.NoError(r.t, err)
	require.EqualValues(r.t, 2, replicas.Val())
}

// endLoadInFailover restarts Sentinel's primary, and ends its load at the worst moment:
// as soon as it can after the replica's promotion.
func endLoadInFailover(withSetting bool) func(*testing.T) {
	return func(t *testing.T) {
		t.Parallel()
		r, ctx := newTrial(t, "Sentinel"), t.Context()
		r.beforeRestart()
		r.primary.Kill()

		var acknowledged []string
		var writer sync.WaitGroup
		writing, stop := context.WithCancel(ctx)
		defer writer.Wait()
		defer stop()
		writer.Go(func() {
			for i, tick := 0, time.Tick(10*time.Millisecond); writing.Err() == nil; i++ {
				if r.holder.client.SAdd(ctx, "orders", i).Err() == nil {
					acknowledged = append(acknowledged, fmt.Sprint(i))
				}
				<-tick
			}
		})

		if withSetting {
			runExecStartPre(t, page["Sentinel"].unit)
		}
		finish := r.primary.RestartSlowly(t)
		r.awaitInfo(r.replica, "replication", "role:master")
		finish()
		r.awaitInfo(r.primary, "replication", "role:slave")
		stop()
		writer.Wait()

		stored, err := r.replica.Client(t).SMembersMap(ctx, "orders").Result()
		require.NoError(t, err)
		require.NotEmpty(t, stored)
		lost := 0
		for _, order := range acknowledged {
			if _, ok := stored[order]; !ok {
				lost++
			}
		}
		t.Logf("%d of %d acknowledged writes are lost", lost, len(acknowledged))
		require.Equal(t, withSetting, lost == 0, "whether all writes were kept")
	}
}

// runExecStartPre runs the commands that systemd would run before it starts a unit's service.
func runExecStartPre(t *testing.T, unit string) {
	for _, line := range regexp.MustCompile(`(?m)^ExecStartPre=\+?(.+)$`).FindAllStringSubmatch(unit, -1) {
		words := strings.Fields(line[1])
		require.NoError(t, exec.CommandContext(t.Context(), words[0], words[1:]...).Run())
	}
}

// restartOneOfTwoServers checks the price of the wait under WithReplicas. The page says to count
// an outage of 20 s, and so to choose a TTL of a minute.
func restartOneOfTwoServers(t *testing.T) {
	t.Parallel()
	const ttl = time.Minute
	r := newTrial(t, "Sentinel")
	leaveOneCandidate(t, r.sentinels)
	r.third.Kill()
	// A grace period would only delay the test, as it does not stop renewals.
	l := r.holder.jobs.With(lock.WithMajority(0), lock.WithGracePeriod(0), lock.WithReplicas(1), lock.WithTTL(ttl))
	held := r.acquire(l, strictName)
	time.Sleep(ttl * 3 / 10) // the outage begins just before the first renewal

	began := time.Now()
	r.primary.Kill()
	runExecStartPre(t, page["Sentinel"].unit)
	r.primary.Restart(t)
	require.NoError(t, r.acquire(l, freeName).Release(t.Context()))
	t.Logf("locking resumed after %v", time.Since(began))
	r.requireKept(held)
}

// loseOneOfTwoServers compares the page's two choices for two servers per shard.
func loseOneOfTwoServers(t *testing.T) {
	t.Parallel()
	r, ctx := newTrial(t, "A managed primary with a replica"), t.Context()
	none := lock.WithReplicas(0)
	safe, available := r.acquire(r.holder.jobs, strictName), r.acquire(r.holder.jobs.With(none), strictName+"2")
	r.failPrimary()
	r.requireLost(safe)
	r.requireKept(available)
	require.NoError(t, r.rival.short[0].With(none).Do(ctx, requestName, succeed))
	require.ErrorIs(t, r.rival.short[0].TryDo(ctx, requestName, succeed), lock.ErrNotReplicated)
}
