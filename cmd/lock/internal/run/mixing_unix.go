//go:build unix

package run

// A plain lock and a read-write lock have separate keys, but runs of one name must exclude each
// other, as under flock. So a run first acquires its own lock, and then checks that the other one
// has no holder. Of two runs that start together, at least one sees the other.
//
// A plain run keeps its lock while it waits, so that later readers cannot starve it. The
// other run releases its lock and starts over, or the two would deadlock.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

const (
	// warningTimeout limits how long a message or one command delays the run once the lock is held.
	// Except on a cluster, a command that has been sent waits for the client's read timeout instead.
	warningTimeout = 2 * time.Second

	// rivalInterval is how often a run checks the lock that it waits for.
	rivalInterval = 100 * time.Millisecond
)

// rivals maps each kind to the one that its runs exclude.
var rivals = map[connect.Kind]connect.Kind{connect.Plain: connect.ReadWrite, connect.ReadWrite: connect.Plain}

// A mixing is a run's view of the other kinds of lock that have its name.
type mixing struct {
	*runner
	client redis.UniversalClient
	name   string
	began  time.Time

	others    []connect.Kind // in use at the last check
	announced bool           // the wait has been reported
}

// acquire acquires the run's lock at a time when its rival has no holder.
func (m *mixing) acquire(ctx context.Context, l *lock.Locker) (*lock.Lock, error) {
	for {
		lk, err := m.acquireOwn(ctx, l, m.name, m.began)
		if err != nil || m.conn.Keys || m.conn.IsRedlock() { // all kinds have one key, or there is only one kind
			return lk, err
		}
		if err = m.confirm(ctx, lk); err == nil {
			if !m.noWait { // with -n, the hold counts from the start of the run
				lk.SetMinHold(m.minHold)
			}
			return lk, nil
		}
		lk.SetMinHold(0)
		_ = lk.Release(context.Background())
		for ; err != nil; err = m.checkRival(ctx) {
			if !m.awaitRetry(ctx, err) {
				return nil, err
			}
		}
	}
}

// confirm returns nil once the rival has no holder while lk is held, and an error if the run
// must release lk. Even with -n, a plain run checks twice, because a reader that has started at the
// same time is about to give way.
func (m *mixing) confirm(ctx context.Context, lk *lock.Lock) error {
	err := m.checkRival(ctx)
	for first := true; err != nil; first = false {
		if !lk.Valid() || (errors.Is(err, lock.ErrHeld) && m.conn.Kind() != connect.Plain) {
			return err
		}
		if !m.awaitRetry(ctx, err) && (!first || !sched.Sleep(ctx, rivalInterval)) {
			return err
		}
		if err = m.checkRival(ctx); err == nil {
			err = lk.Extend(ctx, m.conn.TTL) // Redis may have lost both keys meanwhile
		}
		if errors.Is(err, lock.ErrLost) {
			return fmt.Errorf("command not started: %v", err)
		}
	}
	return nil
}

// awaitRetry reports whether the flags allow another check after err, and waits until it is due.
func (m *mixing) awaitRetry(ctx context.Context, err error) bool {
	held, elapsed := errors.Is(err, lock.ErrHeld), time.Since(m.began)
	switch {
	case held && (m.noWait || m.nested(m.name)):
		return false
	case m.noWait && elapsed >= m.retryWindow(), m.wait > 0 && elapsed >= m.wait, driver.IsPermanent(err):
		return false
	case !m.noWait && !m.announced:
		m.announced = true
		go output.Warnf("waiting: %s", output.WithAdvice(err))
	}
	return sched.Sleep(ctx, rivalInterval)
}

// checkRival returns an error that matches ErrHeld if the rival has a holder, and another if that is unknown.
func (m *mixing) checkRival(ctx context.Context) error {
	failures := m.findOthers(ctx)
	rival, ok := rivals[m.conn.Kind()]
	switch err := failures[rival]; {
	case !ok:
		return nil
	case err != nil && !connect.IsDenied(err):
		return fmt.Errorf("cannot check whether %s is held as a %v: %v", output.Quote(m.name), rival, err)
	case !slices.Contains(m.others, rival):
		return nil
	}
	l, err := m.conn.NewLocker([]redis.UniversalClient{m.client}, rival)
	if err != nil {
		return err
	}
	i, err := l.Inspect(ctx, m.name)
	holders := output.Held(output.Leases(i))
	if err == nil && len(holders) == 0 { // there are only waiters, or a mark
		return nil
	}
	err = fmt.Errorf("%w: %s is in use as a %v (%s)",
		lock.ErrHeld, output.Quote(m.name), rival, connect.Kinds[rival].RunFlags)
	switch {
	case m.nested(m.name):
		return explainDeadlock(err)
	case len(holders) > 0:
		return fmt.Errorf("%w by %s", err, output.Holder(holders[0]))
	}
	return err
}

// readableKeys returns those of its arguments that the user's ACL allows, so that
// no refusal reaches the ACL log. Before Redis 7, it has to return them all.
const readableKeys = `
local allowed = {}
for _, key in ipairs(ARGV) do
  if not redis.acl_check_cmd or redis.acl_check_cmd('PTTL', key) then
    table.insert(allowed, key)
  end
end
return allowed`

// findOthers sets m.others to the other kinds whose lock key or wait queue exists. It uses only
// commands that every lock needs, and ignores keys that the user may not read.
func (m *mixing) findOthers(ctx context.Context) (failures [connect.NumKinds]error) {
	var keys []any
	kindOf := map[string]connect.Kind{}
	for k := range connect.NumKinds {
		if k != m.conn.Kind() {
			key, queue := schema.LockAndQueueKeys(m.conn.Prefix+connect.Kinds[k].Namespace, m.name)
			keys = append(keys, key, queue)
			kindOf[key], kindOf[queue] = k, k
		}
	}
	step, cancel := context.WithTimeout(ctx, warningTimeout)
	defer cancel()
	own := schema.LockKey(m.conn.Prefix+connect.Kinds[m.conn.Kind()].Namespace, m.name) // selects a node that is up
	readable, err := m.client.Eval(step, readableKeys, []string{own}, keys...).StringSlice()
	for k := range failures {
		failures[k] = err
	}
	step, cancel = context.WithTimeout(ctx, warningTimeout)
	defer cancel()
	pipe := m.client.Pipeline()
	var ttls []*redis.DurationCmd
	for _, key := range readable {
		ttls = append(ttls, pipe.PTTL(step, key))
	}
	_, _ = pipe.Exec(step) // each command has its own error
	m.others = nil
	for i, ttl := range ttls {
		k := kindOf[readable[i]]
		failures[k] = cmp.Or(failures[k], ttl.Err())
		if ttl.Val() > 0 && !slices.Contains(m.others, k) {
			m.others = append(m.others, k)
		}
	}
	return failures
}

// warn warns of a nested run, and of the kinds in use that the run does not exclude. The lock
// is held meanwhile, so a full pipe on standard error must not block it.
func (m *mixing) warn(ctx context.Context) {
	var warnings []string
	own := m.conn.Kind()
	// With -n, a run on a semaphore is meant to fail if no permit is free.
	if m.nested(m.name) && (m.conn.Shared || (m.conn.Permits > 1 && !m.noWait)) {
		warnings = append(warnings, fmt.Sprintf("an enclosing lock run appears to hold %s, so this run cannot wait, "+
			"and will exit with %d whenever the %v is contended", output.Quote(m.name), m.conflictStatus, own))
	}
	for _, k := range m.others {
		if k == connect.Semaphore || own == connect.Semaphore {
			warnings = append(warnings, fmt.Sprintf("%s is also in use as a %v (%s), which this %v does not exclude",
				output.Quote(m.name), k, connect.Kinds[k].RunFlags, own))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, warningTimeout)
	go func() {
		defer cancel()
		m.out.WarnUnlessVerbatim(warnings...)
	}()
	<-ctx.Done()
}
