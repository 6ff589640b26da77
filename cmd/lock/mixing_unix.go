//go:build unix

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/schema"
)

// mixingTimeout limits how long the search for other kinds delays the command.
const mixingTimeout = 2 * time.Second

// warnOfOtherKinds warns if name is held or awaited as another kind of lock. Call
// it after acquiring: of two runs that start together, one then sees the other.
func (o *options) warnOfOtherKinds(ctx context.Context, c redis.UniversalClient, name string) {
	if o.verbatim || o.keys || len(o.urls) > 1 { // one key for all kinds, or only one kind
		return
	}
	ctx, cancel := context.WithTimeout(ctx, mixingTimeout)
	defer cancel()
	found := make(chan []kind, 1)
	go func() { found <- o.otherKindsInUse(ctx, c, name) }() // a client may ignore ctx
	select {
	case others := <-found:
		for _, k := range others {
			o.warnUnlessVerbatim(fmt.Sprintf("%s is also in use as a %v (%s), which this %v does not exclude",
				quote(name), k, kinds[k].runFlags, o.kind()))
		}
	case <-ctx.Done():
	}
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

// otherKindsInUse returns the other kinds whose lock key or wait queue exists. It
// uses only commands that every lock needs, and ignores keys that it cannot read.
func (o *options) otherKindsInUse(ctx context.Context, c redis.UniversalClient, name string) (others []kind) {
	var keys []any
	kindOf := map[string]kind{}
	for k := range kind(len(kinds)) {
		if k != o.kind() {
			key, queue := schema.LockAndQueueKeys(o.prefix+kinds[k].namespace, name)
			keys = append(keys, key, queue)
			kindOf[key], kindOf[queue] = k, k
		}
	}
	own := schema.LockKey(o.prefix+kinds[o.kind()].namespace, name) // selects a node that is up
	readable, _ := c.Eval(ctx, readableKeys, []string{own}, keys...).StringSlice()
	pipe := c.Pipeline()
	var ttls []*redis.DurationCmd
	for _, key := range readable {
		ttls = append(ttls, pipe.PTTL(ctx, key))
	}
	_, _ = pipe.Exec(ctx) // a command that fails has the value 0
	for i, ttl := range ttls {
		if k := kindOf[readable[i]]; ttl.Val() > 0 && !slices.Contains(others, k) {
			others = append(others, k)
		}
	}
	return others
}
