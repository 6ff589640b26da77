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
// through those in lua/storage.
//
//go:embed lua
var luaFiles embed.FS

var (
	scripts   = redisstore.LoadScripts(luaFiles) // run by a Store
	setScript = script.Load("set", luaFiles)     // run by Fence.Set, which needs no Store
)
