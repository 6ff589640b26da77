package lock

import (
	"embed"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/transport"
)

// Store is the back end of a [Locker], as a slog.Handler is of a slog.Logger.
// See package [driver] to implement one.
type Store = driver.Store

// NewStore returns the Store that [New] uses, which keeps each key on one
// primary. Package redlock combines several into a quorum. NewStore panics on
// the clients that New refuses.
func NewStore(rdb redis.UniversalClient) Store {
	return redisstore.New(rdb, &scripts)
}

// luaFiles holds the scripts and, in lua/lib, the functions that they share.
// Each script's header documents its keys, arguments and replies.
//
//go:embed lua/*.lua lua/lib/*.lua
var luaFiles embed.FS

// scripts are the scripts that a Store runs.
var scripts = redisstore.Scripts{
	Acquire:  loadScript("acquire", "lua/acquire.lua"),
	Enter:    loadScript("enter", "lua/enter.lua"),
	Renew:    loadScript("renew", "lua/renew.lua"),
	Prolong:  loadScript("prolong", "lua/prolong.lua"),
	Release:  loadScript("release", "lua/release.lua"),
	Hold:     loadScript("hold", "lua/hold.lua"),
	Pass:     loadScript("pass", "lua/pass.lua"),
	PassEach: loadScript("pass each", "lua/pass_each.lua"),
	Raise:    loadScript("raise", "lua/raise.lua"),
	Inspect:  loadScript("inspect", "lua/inspect.lua"),
	Break:    loadScript("break", "lua/break.lua"),

	Grace:      transport.LoadLuaPrelude(luaFiles, "lua/grace.lua"),
	Restore:    transport.LoadLuaPrelude(luaFiles, "lua/restore.lua"),
	Replicated: transport.LoadLuaPrelude(luaFiles, "lua/replicated.lua"),
}

// setScript is run by Fence.Set, which needs no Store.
var setScript = loadScript("set", "lua/set.lua")

// loadScript registers a script, with its "--@include" lines expanded and its
// comments removed.
func loadScript(name, file string) *transport.Script {
	return transport.NewScript(name, transport.LoadLua(luaFiles, file))
}
