package semaphore

import (
	"embed"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/script"
)

// A semaphore runs the scripts of package lock with its own lua/storage, which
// maps a lock to one permit. Start reading at lua/storage/lock.lua.
//
//go:embed lua
var luaFiles embed.FS

// loadResize loads lua/resize.lua. It includes a file of package lock, which only
// a Store can reach.
func loadResize(rdb redis.UniversalClient) *script.Script {
	return lock.NewStore(rdb).(*redisstore.Store).LoadScript("resize", luaFiles)
}
