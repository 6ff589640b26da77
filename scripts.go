package lock

import (
	"embed"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/script"
)

// Store is the back end of a [Locker], just as a slog.Handler is the back end
// of a slog.Logger. See package [driver] to implement one.
type Store = driver.Store

// NewStore returns the Store that [New] uses, which keeps each key on one
// primary. Package redlock combines several into a quorum. NewStore panics on
// the clients that New refuses.
func NewStore(rdb redis.UniversalClient) Store {
	return redisstore.New(rdb, scripts)
}

// luaFiles holds the scripts. Each one's header documents its keys, arguments
// and replies. They share the functions in lua/lib, and reach the lock key
// through those in lua/storage/lock.lua.
//
// A free lock needs three scripts:
//
//	set_nx.lua     acquires: SET NX PX, unless the server has just restarted
//	renew.lua      renews: if the key has the token, PEXPIRE it
//	pass.lua       releases: if the key has the token, DEL it or grant it to the next waiter
//
// The others are for waiting, options and administration:
//
//	acquire.lua    acquires when SET is not enough, as with a fence or a retry
//	enter.lua      acquires, or joins the wait queue
//	prolong.lua    renews, and reserves fences for handoffs
//	release.lua    releases without using the wait queue
//	pass_each.lua  releases several locks
//	hold.lua       releases but keeps the key, for Once and WithMinHold
//	inspect.lua    reads a lock's state
//	break.lua      ends a lease without its holder
//	raise.lua      raises a fence counter
//	probe.lua      tells whether the server is in the pause after a restart
//	get.lua        reads a value and records its fence, unless that is stale
//	set.lua        writes a value unless its fence is stale
//
//go:embed lua
var luaFiles embed.FS

var (
	scripts   = redisstore.LoadScripts(luaFiles) // run by a Store
	getScript = script.Load("get", luaFiles)     // run by Fence.Get, which needs no Store
	setScript = script.Load("set", luaFiles)     // run by Fence.Set, likewise
)
