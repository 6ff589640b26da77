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

// warningTimeout limits how long a message delays the command once the lock is held.
const warningTimeout = 2 * time.Second

// warnOfMixing warns of a nested run, and if name is held or awaited as another
// kind of lock. Call it after acquiring: of two runs that start together, one then
// sees the other. The lock is held meanwhile, so neither a silent server nor a full
// pipe on standard error may block it.
func (o *options) warnOfMixing(ctx context.Context, c redis.UniversalClient, name string) {
	if o.verbatim || len(o.urls) > 1 { // a Redlock has only plain locks
		return
	}
	ctx, cancel := context.WithTimeout(ctx, warningTimeout)
	go func() {
		defer cancel()
		// With -n, a run on a semaphore is meant to fail if no permit is free.
		if o.nested(name) && (o.shared || (o.permits > 1 && !o.noWait)) {
			o.warnUnlessVerbatim(fmt.Sprintf("an enclosing lock run appears to hold %s, so this run cannot wait, "+
				"and will exit with %d whenever the %v is contended", quote(name), o.conflictStatus, o.kind()))
		}
		if o.keys { // all kinds have the same key
			return
		}
		for _, k := range o.otherKindsInUse(ctx, c, name) {
			if ctx.Err() != nil { // the command may have the terminal by now
				return
			}
			o.warnUnlessVerbatim(fmt.Sprintf("%s is also in use as a %v (%s), which this %v does not exclude",
				quote(name), k, kinds[k].runFlags, o.kind()))
		}
	}()
	<-ctx.Done()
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
