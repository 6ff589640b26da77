package inspect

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
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/internal/schema"
)

// A semaphore's format in Redis; see semaphore/lua/lib/permits.lua. The command
// reads it directly because Inspect reports only one holder.
const semaphoreState = "places"

var permitPattern = regexp.MustCompile(`(?s)^(\d+) \d+ \d+(.*)$`)

// entry is the state of a lock of any kind.
type entry struct {
	lock.Info // for a semaphore, the permit that Break would revoke
	kind      connect.Kind
	permits   int         // zero unless it is a semaphore
	holders   []lock.Info // a semaphore's permits in use, by time of expiry
}

func (e entry) inUse() bool { return e.Held || e.Kept }

// leases returns the state of the lock, or of each permit in use or reader.
func (e entry) leases() []lock.Info {
	if len(e.holders) > 0 {
		return e.holders
	}
	return output.Leases(e.Info)
}

// inspector looks up locks of every kind. The fields after its flags are set by open.
type inspector struct {
	conn *connect.Config
	out  *output.Config

	every                      time.Duration
	reason                     string
	held, everyGiven, yes, now bool

	client     redis.UniversalClient
	lockers    []*lock.Locker // by kind; it ends before the kinds that the flags rule out
	warnDenied [connect.NumKinds]sync.Once
}

// open checks the flags and connects.
func (in *inspector) open(ctx context.Context, opts ...lock.Option) error {
	in.out.WarnUnlessVerbatim(in.conn.Mistakes()...)
	clients, err := in.conn.Connect(ctx)
	if err != nil {
		return err
	}
	in.client = clients[0]
	for k := range connect.NumKinds {
		if (k != connect.Plain && in.conn.IsRedlock()) || (k == connect.ReadWrite && in.conn.Keys) {
			break
		}
		l, err := in.conn.NewLocker(clients, k, opts...)
		if err != nil {
			return err
		}
		in.lockers = append(in.lockers, l)
	}
	return nil
}

// lookup returns an entry for each selected kind as which a name is in use, or
// else one free entry.
func (in *inspector) lookup(ctx context.Context, name string) ([]entry, error) {
	var found []entry
	var denied [connect.NumKinds]error
	selected := in.conn.Kind()
	free := entry{Name: name}
	for k := range connect.Kind(len(in.lockers)) {
		if selected != connect.Plain && k != selected {
			continue
		}
		switch e, err := in.inspect(ctx, k, name); {
		case connect.IsDenied(err):
			denied[k] = err
		case err != nil:
			return nil, err
		case e.inUse() && in.conn.Keys: // every kind has the same key
			found = []entry{e}
		case e.inUse():
			found = append(found, e)
		case k == selected && k != connect.Semaphore: // it may have a fence and waiters
			free = e
		}
	}
	if len(found) == 0 {
		if denied[selected] != nil {
			return nil, denied[selected]
		}
		found = []entry{free}
	}
	for k := connect.Semaphore; k < connect.NumKinds; k++ {
		if denied[k] != nil {
			in.warnSkipped(k)
		}
	}
	return found, nil
}

// inspect returns the state of a name as one kind.
func (in *inspector) inspect(ctx context.Context, k connect.Kind, name string) (entry, error) {
	if k == connect.Semaphore {
		return in.semaphore(ctx, name)
	}
	if k == connect.ReadWrite && !in.conn.ReadWrite {
		// Inspect needs TIME in scripts, which a server for plain locks may lack.
		keyType, err := in.client.Type(ctx, in.lockers[k].Key(name)).Result()
		if keyType != "hash" {
			return entry{}, err
		}
	}
	i, err := in.lockers[k].Inspect(ctx, name)
	return entry{Info: i, kind: k}, err
}

// warnSkipped reports a permission error that is no failure, because many ACLs
// cover plain locks only.
func (in *inspector) warnSkipped(k connect.Kind) {
	in.warnDenied[k].Do(func() { output.Warnf("skipping %vs, which this Redis user may not read", k) })
}

// semaphore returns the semaphore of a name, or the zero entry.
func (in *inspector) semaphore(ctx context.Context, name string) (e entry, err error) {
	key := in.lockers[connect.Semaphore].Key(name)
	state, err := in.client.HGet(ctx, key, semaphoreState).Result()
	if err == redis.Nil || redis.HasErrorPrefix(err, "WRONGTYPE") {
		return e, nil
	} else if err != nil {
		return e, err
	}
	if _, err := fmt.Sscan(state, &e.permits); err != nil {
		return e, nil // some other hash
	}
	e.kind = connect.Semaphore
	e.Info, err = in.lockers[connect.Semaphore].Inspect(ctx, name)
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
	for k := range connect.Kind(len(in.lockers)) {
		if err := in.scan(ctx, k, pattern, visit); k != connect.Plain && connect.IsDenied(err) {
			in.warnSkipped(k)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// scan is each for one kind and a pattern with wildcards.
func (in *inspector) scan(ctx context.Context, k connect.Kind, pattern string, visit func(entry) error) error {
	for i, err := range in.lockers[k].List(ctx, pattern) {
		e := entry{Info: i, kind: k}
		if err == nil && k == connect.Semaphore {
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
