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

// entry is the state of a lock of any kind.
type entry struct {
	lock.Info // for a semaphore, the permit that Break would revoke
	kind      kind
	permits   int         // zero unless it is a semaphore
	holders   []lock.Info // a semaphore's permits in use, by time of expiry
}

func (e entry) inUse() bool { return e.Held || e.Kept }

// heldLeases is leases without those that are only kept, such as a done mark.
func (e entry) heldLeases() []lock.Info {
	return slices.DeleteFunc(slices.Clone(e.leases()), func(i lock.Info) bool { return !i.Held })
}

// leases returns the state of the lock, or of each permit in use or reader.
func (e entry) leases() []lock.Info {
	switch {
	case len(e.holders) > 0:
		return e.holders
	case len(e.Readers) > 0:
		return e.Readers
	default:
		return []lock.Info{e.Info}
	}
}

// inspector looks up locks of every kind.
type inspector struct {
	opts       *options
	client     redis.UniversalClient
	lockers    []*lock.Locker // by kind; it ends before the kinds that the flags rule out
	warnDenied [len(kinds)]sync.Once
}

func newInspector(ctx context.Context, o *options, opts ...lock.Option) (*inspector, error) {
	o.warnUnlessVerbatim(o.settingMistakes()...)
	clients, err := o.connect(ctx)
	if err != nil {
		return nil, err
	}
	in := &inspector{opts: o, client: clients[0]}
	for k := range kind(len(kinds)) {
		if (k != plainKind && len(clients) > 1) || (k == readWriteKind && o.keys) {
			break
		}
		l, err := o.newLocker(clients, k, opts...)
		if err != nil {
			return nil, err
		}
		in.lockers = append(in.lockers, l)
	}
	return in, nil
}

// lookup returns an entry for each selected kind as which a name is in use, or
// else one free entry.
func (in *inspector) lookup(ctx context.Context, name string) ([]entry, error) {
	var found []entry
	var denied [len(kinds)]error
	selected := in.opts.kind()
	free := entry{Name: name}
	for k := range kind(len(in.lockers)) {
		if selected != plainKind && k != selected {
			continue
		}
		switch e, err := in.inspect(ctx, k, name); {
		case isDenied(err):
			denied[k] = err
		case err != nil:
			return nil, err
		case e.inUse() && in.opts.keys: // every kind has the same key
			found = []entry{e}
		case e.inUse():
			found = append(found, e)
		case k == selected && k != semaphoreKind: // it may have a fence and waiters
			free = e
		}
	}
	if len(found) == 0 {
		if denied[selected] != nil {
			return nil, denied[selected]
		}
		found = []entry{free}
	}
	for k := semaphoreKind; int(k) < len(kinds); k++ {
		if denied[k] != nil {
			in.warnSkipped(k)
		}
	}
	return found, nil
}

// inspect returns the state of a name as one kind.
func (in *inspector) inspect(ctx context.Context, k kind, name string) (entry, error) {
	if k == semaphoreKind {
		return in.semaphore(ctx, name)
	}
	if k == readWriteKind && !in.opts.readWrite {
		// Inspect needs TIME in scripts, which a server for plain locks may lack.
		keyType, err := in.client.Type(ctx, in.lockers[k].Key(name)).Result()
		if keyType != "hash" {
			return entry{}, err
		}
	}
	i, err := in.lockers[k].Inspect(ctx, name)
	return entry{Info: i, kind: k}, err
}

// aclRefusal matches how Redis versions deny a command, also inside a script.
var aclRefusal = regexp.MustCompile(`NOPERM|ACL failure|The user executing the script`)

func isDenied(err error) bool { return err != nil && aclRefusal.MatchString(err.Error()) }

// warnSkipped reports a permission error that is no failure, because many ACLs
// cover plain locks only.
func (in *inspector) warnSkipped(k kind) {
	in.warnDenied[k].Do(func() { warnf("skipping %vs, which this Redis user may not read", k) })
}

// semaphore returns the semaphore of a name, or the zero entry.
func (in *inspector) semaphore(ctx context.Context, name string) (e entry, err error) {
	key := in.lockers[semaphoreKind].Key(name)
	state, err := in.client.HGet(ctx, key, semaphoreState).Result()
	if err == redis.Nil || redis.HasErrorPrefix(err, "WRONGTYPE") {
		return e, nil
	} else if err != nil {
		return e, err
	}
	if _, err := fmt.Sscan(state, &e.permits); err != nil {
		return e, nil // some other hash
	}
	e.kind = semaphoreKind
	e.Info, err = in.lockers[semaphoreKind].Inspect(ctx, name)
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

// each calls visit for the locks of every kind that are in use and match pattern.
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
	for k := range kind(len(in.lockers)) {
		if err := in.scan(ctx, k, pattern, visit); k != plainKind && isDenied(err) {
			in.warnSkipped(k)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// scan is each for one kind and a pattern with wildcards.
func (in *inspector) scan(ctx context.Context, k kind, pattern string, visit func(entry) error) error {
	for i, err := range in.lockers[k].List(ctx, pattern) {
		e := entry{Info: i, kind: k}
		if err == nil && k == semaphoreKind {
			e, err = in.semaphore(ctx, i.Name)
		}
		if err == nil && e.inUse() {
			err = visit(e)
		}
		if err != nil {
			return err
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
