package lock

import (
	"embed"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/transport"
)

// Store keeps leases: it is to a Locker what a slog.Handler is to a Logger. Users call a Locker; package driver has what those
// need who write a Store. It is experimental until v1.
type Store = driver.Store

// NewStore returns the Store that keeps each key on one primary: what New uses, and what a quorum is composed of. It panics on a
// client that can't carry a lock: nil, a redis.Ring, a redis.AutoPipeliner, or a struct that embeds one of these.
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
}

// setScript is run by Fence.Set, which needs no Store.
var setScript = loadScript("set", "lua/set.lua")

// loadScript registers a script, with its "--@include" lines expanded and its
// comments removed.
func loadScript(name, file string) *transport.Script {
	return transport.NewScript(name, transport.LoadLua(luaFiles, file))
}
