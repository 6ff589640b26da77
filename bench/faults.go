package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/lock/lock"
)

// fault is a way for Redis to lose a lock.
type fault struct {
	name     string
	prepare  func(*trial) // runs before the first grant; may be nil
	inject   func(*trial)
	restarts bool
	failover bool // the second client connects to the promoted replica
}

var faults = []fault{
	{name: "`FLUSHALL`", inject: func(t *trial) { check(t.primary.admin.FlushAll(t.ctx).Err()) }},
	{name: "Empty restart", restarts: true, prepare: (*trial).deleteSnapshot, inject: (*trial).restart},
	{
		name: "Restart from an old snapshot", restarts: true,
		prepare: func(t *trial) { check(t.primary.admin.Save(t.ctx).Err()) },
		inject:  (*trial).restart,
	},
	{
		name: "Lagging replica promoted, primary killed", failover: true,
		prepare: (*trial).promote, // detached this early, the replica misses the grant
		inject:  func(t *trial) { t.primary.Kill() },
	},
	{name: "Replica promoted, primary still reachable", failover: true, inject: (*trial).promote},
}

// lostLocks measures for how long each fault gives a lock two holders. The second client tries
// every 10 ms, and only it uses the new primary after a promotion. holders.go says how each
// library renews its lock.
func lostLocks(s *env) {
	libraries, head := holders(s.faultTTL), []string{"Library"}
	var columns [][]outcome
	for _, f := range faults {
		s.progress("%s", f.name)
		head, columns = append(head, f.name), append(columns, s.runTrials(f, libraries))
	}
	t := s.Table(fmt.Sprintf("Time with two valid holders in the %v after the fault, and what became "+
		"of the first holder's lock. The TTL and the grace period are %v:",
		s.faultWindow(), s.faultTTL), head...)
	for i, h := range libraries {
		row := []any{label(h.name)}
		for _, column := range columns {
			row = append(row, column[i])
		}
		t.Add(row...)
	}
}

// faultWindow is how long a trial observes: more than a TTL plus a grace period.
func (c config) faultWindow() time.Duration { return c.faultTTL * 7 / 3 }

// runTrials runs f on all libraries at once, each on its own servers.
func (s *env) runTrials(f fault, libraries []holder) []outcome {
	var trials []*trial
	for range libraries { // one at a time, or two servers might pick the same port
		t := &trial{env: &env{ctx: s.ctx, config: s.config}}
		defer t.close()
		t.primary, t.replica = t.startNode(), t.startNode()
		if f.failover {
			t.spare = t.startNode()
		}
		trials = append(trials, t)
	}
	outcomes, errs := make([]outcome, len(trials)), make([]error, len(trials))
	var wg sync.WaitGroup
	for i, h := range libraries {
		wg.Go(func() {
			if err := try(func() { outcomes[i] = trials[i].run(f, h) }); err != nil {
				errs[i] = fmt.Errorf("%s: %s: %w", f.name, h.name, err)
			}
		})
	}
	wg.Wait()
	check(errors.Join(errs...))
	return outcomes
}

// trial runs one fault on one library.
type trial struct {
	*env
	primary, replica, spare node
}

func (t *trial) run(f fault, h holder) outcome {
	t.replica.follow(t.ctx, t.primary)
	t.primary.awaitReplicas(t.ctx, 1)
	next := t.primary
	if f.failover {
		next = t.replica
	}
	first, second := h.open(t.env, t.primary), h.open(t.env, next)
	if f.restarts {
		check(sleep(t.ctx, time.Second)) // a younger Locker takes a restart for the server's first start
	}
	must(first.poll(t.ctx, newName(), nil)).release() // waits out the initial grace period
	t.primary.awaitReplicas(t.ctx, 1)
	if f.prepare != nil {
		f.prepare(t)
	}

	name := newName()
	held, err := first.poll(t.ctx, name, lock.ErrNotReplicated)
	if errors.Is(err, lock.ErrNotReplicated) {
		return outcome{first: "never granted"}
	}
	check(err)
	defer held.release()
	check(sleep(t.ctx, t.faultTTL/30))
	f.inject(t)
	return must(measureOverlap(t.ctx, held, second, name, t.faultWindow()))
}

// deleteSnapshot removes the file that the replica's sync left on the primary.
func (t *trial) deleteSnapshot() {
	dir := must(t.primary.admin.ConfigGet(t.ctx, "dir").Result())["dir"]
	check(os.Remove(filepath.Join(dir, "dump.rdb")))
}

// restart kills and restarts the primary, and reconnects the replica at once.
// Its own retry takes up to a second, which could hide an overlap under
// WithReplicas.
func (t *trial) restart() {
	t.primary.Restart(t)
	t.replica.promote(t.ctx)
	t.replica.follow(t.ctx, t.primary)
}

// promote makes the replica a primary with a replica of its own, without which
// WithReplicas would grant nothing there.
func (t *trial) promote() {
	t.replica.promote(t.ctx)
	t.spare.follow(t.ctx, t.replica)
}
