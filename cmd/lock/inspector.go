package main

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/schema"
)

// A semaphore's format in Redis; see semaphore/lua/lib/permits.lua. The command
// reads it directly because Inspect reports only one holder.
const (
	semaphoreNamespace = "semaphore:"
	semaphoreState     = "places"
)

var permitPattern = regexp.MustCompile(`(?s)^(\d+) \d+ \d+(.*)$`)

// entry is the state of a lock or a semaphore.
type entry struct {
	lock.Info             // for a semaphore, the permit that Break would revoke
	permits   int         // zero for a plain lock
	holders   []lock.Info // a semaphore's permits in use, by time of expiry
}

func (e entry) inUse() bool { return e.Held || e.Kept }

// leases returns the state of the lock, or of each permit in use.
func (e entry) leases() []lock.Info {
	if len(e.holders) > 0 {
		return e.holders
	}
	return []lock.Info{e.Info}
}

// inspector looks up locks and semaphores.
type inspector struct {
	opts       *options
	client     redis.UniversalClient
	locks      *lock.Locker
	semaphores *lock.Locker // nil on a Redlock
	warnDenied sync.Once
}

func newInspector(ctx context.Context, o *options, opts ...lock.Option) (*inspector, error) {
	o.warnOfSlips(o.settingSlips())
	clients, err := o.connect(ctx)
	if err != nil {
		return nil, err
	}
	in := &inspector{opts: o, client: clients[0]}
	in.locks, err = o.newLocker(clients, 0, opts...)
	if err == nil && len(clients) == 1 {
		// Only acquiring needs the right number of permits.
		in.semaphores, err = o.newLocker(clients, 1, opts...)
	}
	return in, err
}

// lookup returns the lock of a name and then its semaphore, if that is in use.
// A free lock is omitted in that case.
func (in *inspector) lookup(ctx context.Context, name string) ([]entry, error) {
	plain := entry{Info: lock.Info{Name: name}}
	var lockErr error
	if !in.opts.semaphore {
		plain.Info, lockErr = in.locks.Inspect(ctx, name)
		if lockErr != nil && !isDenied(lockErr) {
			return nil, lockErr
		}
	}
	sem, err := in.semaphore(ctx, name)
	switch {
	case lockErr != nil && (err != nil || !sem.inUse()):
		return nil, lockErr
	case err != nil || !sem.inUse():
		return []entry{plain}, in.skipDenied(err)
	case plain.inUse() && !in.opts.keys: // with --keys, both are the same key
		return []entry{plain, sem}, nil
	default:
		return []entry{sem}, nil
	}
}

// aclRefusal matches how Redis versions deny a command, also inside a script.
var aclRefusal = regexp.MustCompile(`NOPERM|ACL failure|The user executing the script`)

func isDenied(err error) bool { return err != nil && aclRefusal.MatchString(err.Error()) }

// skipDenied turns a permission error for a semaphore into a warning, because
// many ACLs cover plain locks only.
func (in *inspector) skipDenied(err error) error {
	if !isDenied(err) || in.opts.semaphore {
		return err
	}
	in.warnDenied.Do(func() { warnf("skipping semaphores, which this Redis user may not read") })
	return nil
}

// semaphore returns the semaphore of a name, or the zero entry.
func (in *inspector) semaphore(ctx context.Context, name string) (e entry, err error) {
	if in.semaphores == nil {
		return e, nil
	}
	key := in.semaphores.Key(name)
	state, err := in.client.HGet(ctx, key, semaphoreState).Result()
	if err == redis.Nil || redis.HasErrorPrefix(err, "WRONGTYPE") {
		return e, nil
	} else if err != nil {
		return e, err
	}
	if _, err := fmt.Sscan(state, &e.permits); err != nil {
		return e, nil // some other hash
	}
	e.Info, err = in.semaphores.Inspect(ctx, name)
	if err == nil {
		e.holders, err = in.holders(ctx, name, key)
	}
	return e, err
}

// readPermits returns each token, its field and the server's time in ms. It
// avoids HGETALL, which a semaphore's user need not be allowed.
const readPermits = `
local time, reply = redis.call('TIME'), {}
local now = string.format('%.0f', time[1] * 1000 + time[2] / 1000)
for _, token in ipairs(redis.call('HKEYS', KEYS[1])) do
  table.insert(reply, token)
  table.insert(reply, redis.call('HGET', KEYS[1], token))
  table.insert(reply, now)
end
return reply`

func (in *inspector) holders(ctx context.Context, name, key string) (all []lock.Info, err error) {
	reply, err := in.client.Eval(ctx, readPermits, []string{key}).StringSlice()
	for ; len(reply) >= 3; reply = reply[3:] {
		token, field := reply[0], permitPattern.FindStringSubmatch(reply[1])
		if token == semaphoreState || field == nil {
			continue
		}
		expires, _ := strconv.ParseInt(field[1], 10, 64)
		now, _ := strconv.ParseInt(reply[2], 10, 64)
		if expires > now {
			i, _ := schema.ParseValue(token + field[2])
			i.Name, i.Remaining = name, time.Duration(expires-now)*time.Millisecond
			all = append(all, i)
		}
	}
	slices.SortFunc(all, func(a, b lock.Info) int { return cmp.Compare(a.Remaining, b.Remaining) })
	return all, err
}

// each calls visit for the locks and semaphores in use that match pattern.
func (in *inspector) each(ctx context.Context, pattern string, visit func(entry) error) error {
	if name, ok := literalName(pattern); ok {
		entries, err := in.lookup(ctx, name)
		for _, e := range entries {
			if err == nil && e.inUse() {
				err = visit(e)
			}
		}
		return err
	}
	for i, err := range in.locks.List(ctx, pattern) {
		if err == nil {
			err = visit(entry{Info: i})
		}
		if err != nil {
			return err
		}
	}
	if in.semaphores == nil {
		return nil
	}
	for i, err := range in.semaphores.List(ctx, pattern) {
		var e entry
		if err == nil {
			e, err = in.semaphore(ctx, i.Name)
		}
		if err == nil && e.inUse() {
			err = visit(e)
		}
		if err != nil {
			return in.skipDenied(err)
		}
	}
	return nil
}

// literalName returns the only name that a glob without wildcards matches.
func literalName(pattern string) (string, bool) {
	var name []byte
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '*', '?', '[':
			return "", false
		case '\\':
			i = min(i+1, len(pattern)-1)
		}
		name = append(name, pattern[i])
	}
	return string(name), pattern != ""
}
