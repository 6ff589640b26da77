package guides

// This file runs settings of docs/replication.md beside the failures that they prevent.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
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

// saveSettings ends the page's procedure for the append-only file, so that a restart keeps it and the other settings.
func (r *trial) saveSettings() {
	for _, server := range r.servers {
		if server != r.primary { // its first copy starts another rewrite
			r.awaitInfo(server, "replication", "master_link_status:up")
		}
		r.awaitInfo(server, "persistence", "aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0")
		r.awaitInfo(server, "persistence", "aof_last_bgrewrite_status:ok")
		r.save(server)
	}
}

// save adds the current values of the settings that the pages change to a server's configuration file.
func (r *trial) save(server *redistest.Server) {
	t, admin := r.t, server.Client(r.t)
	path := admin.InfoMap(t.Context(), "server").Item("Server", "config_file")
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, s := range page {
		for _, found := range regexp.MustCompile(`CONFIG SET (\S+)`).FindAllStringSubmatch(s.commands, -1) {
			values, err := admin.ConfigGet(t.Context(), found[1]).Result()
			require.NoError(t, err)
			text = fmt.Appendln(text, found[1], values[found[1]])
		}
	}
	require.NoError(t, os.WriteFile(path, text, 0o600))
}

// awaitAppend waits until the primary has written its buffer to any append-only file. With the default
// appendfsync, a write that arrives during an fsync stays in memory until that ends, so a crash would lose it.
func (r *trial) awaitAppend() {
	admin, buffered := r.primary.Client(r.t), regexp.MustCompile(`aof_buffer_length:[^0]`)
	r.await("an empty buffer", func() bool {
		info, err := admin.Info(r.t.Context(), "persistence").Result()
		return err == nil && !buffered.MatchString(info)
	})
}

// newCrashTrial returns a Sentinel site whose primary has a snapshot from before the test's writes.
func newCrashTrial(t *testing.T, withFile bool) *trial {
	r := newTrial(t, "Sentinel")
	leaveOneCandidate(t, r.sentinels)
	if !withFile {
		r.configure(t, "CONFIG SET appendonly no")
	}
	r.saveSettings()
	enter(t, r.primary, "SAVE")
	return r
}

const (
	writesBeforeCrash = 100
	orderPrefix       = "order:"
)

// lostWrites kills the primary, and keeps writing while restart brings it back. It returns the
// number of acknowledged writes that are missing on successor, which must end up as the primary.
func (r *trial) lostWrites(successor *redistest.Server, restart func()) int {
	t, ctx := r.t, r.t.Context()
	// Any failover can lose a write that is on its way to the replicas, so none is at the crash.
	r.write(writesBeforeCrash, orderPrefix, 0)
	var acknowledged []string
	for i := range writesBeforeCrash {
		acknowledged = append(acknowledged, fmt.Sprint(orderPrefix, i))
	}
	r.awaitAppend()
	r.primary.Kill()

	var writer sync.WaitGroup
	writing, stop := context.WithCancel(ctx)
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for i, tick := writesBeforeCrash, time.Tick(10*time.Millisecond); writing.Err() == nil; i++ {
			if key := fmt.Sprint(orderPrefix, i); r.holder.client.Set(ctx, key, 1, 0).Err() == nil {
				acknowledged = append(acknowledged, key)
			}
			<-tick
		}
	})
	restart()
	for _, server := range []*redistest.Server{r.primary, r.replica} {
		if server != successor {
			r.awaitInfo(server, "replication", "master_link_status:up")
		}
	}
	r.awaitInfo(r.sentinels[0], "sentinel", "status=ok,address="+successor.Addr())
	r.awaitWrites(successor)
	stop()
	writer.Wait()

	stored, err := successor.Client(t).Exists(ctx, acknowledged...).Result()
	require.NoError(t, err)
	lost := len(acknowledged) - int(stored)
	t.Logf("%d of %d acknowledged writes are lost", lost, len(acknowledged))
	return lost
}

// awaitWrites waits until a server has stored 100 more keys.
func (r *trial) awaitWrites(server *redistest.Server) {
	admin := server.Client(r.t)
	before, err := admin.DBSize(r.t.Context()).Result()
	require.NoError(r.t, err)
	r.await("further writes", func() bool { return admin.DBSize(r.t.Context()).Val() >= before+100 })
}

// crashPrimary lets the primary load for longer than down-after-milliseconds, but within what the TTL covers.
func crashPrimary(t *testing.T) {
	t.Parallel()
	const loadTime = 8 * time.Second
	r := newCrashTrial(t, true)
	basic, strict := r.holdBoth()
	require.Zero(t, r.lostWrites(r.primary, func() {
		finish := r.primary.RestartSlowly(t)
		time.Sleep(loadTime)
		finish()
	}))
	r.requireKept(basic)
	r.requireKept(strict)
}

// restartInTurn restarts the only replica soon after the primary, whether or not it has synchronized.
func restartInTurn(t *testing.T) {
	t.Parallel()
	r := newCrashTrial(t, true)
	held := r.acquire(r.holder.basic, basicName)
	require.Zero(t, r.lostWrites(r.primary, func() {
		r.third.Kill()
		r.primary.Restart(t)
		r.awaitWrites(r.primary)
		r.replica.Restart(t)
	}))
	r.requireKept(held)
}

func crashWithoutFile(t *testing.T) {
	t.Parallel()
	r := newCrashTrial(t, false)
	held := r.acquire(r.holder.basic, basicName)
	time.Sleep(time.Second) // a younger Locker may take an empty restart for the server's first start
	require.Equal(t, writesBeforeCrash, r.lostWrites(r.primary, func() { r.primary.Restart(t) }))
	require.Zero(t, r.replica.Client(t).Exists(t.Context(), orderPrefix+"0").Val(), "the replica copies the loss")
	require.ErrorIs(t, r.rival.basic.TryDo(t.Context(), basicName, succeed), lock.ErrGracePeriod)
	r.requireLost(held)
}

func delayStartWithoutFile(t *testing.T) {
	t.Parallel()
	r := newCrashTrial(t, false)
	held := r.acquire(r.holder.basic, basicName)
	require.Zero(t, r.lostWrites(r.replica, func() {
		runExecStartPre(t)
		r.primary.Restart(t)
	}))
	r.requireKept(held)
}

// runExecStartPre runs the commands that systemd would run before it starts Redis.
func runExecStartPre(t *testing.T) {
	for _, line := range regexp.MustCompile(`(?m)^ExecStartPre=\+?(.+)$`).FindAllStringSubmatch(systemdUnit, -1) {
		words := strings.Fields(line[1])
		require.NoError(t, exec.CommandContext(t.Context(), words[0], words[1:]...).Run())
	}
}

// restartOneOfTwoServers checks the price of a delayed start under WithReplicas. The manual says to count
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
	runExecStartPre(t)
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
