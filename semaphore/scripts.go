package semaphore

import (
	"embed"

	"github.com/lock/lock/internal/script"
)

// A semaphore runs the scripts of package lock with its own lua/storage, which
// maps a lock to one permit. Start reading at lua/storage/lock.lua.
//
//go:embed lua
var luaFiles embed.FS

var resizeScript = script.Load("resize", luaFiles)
