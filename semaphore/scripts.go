package semaphore

import (
	"embed"

	"github.com/lock/lock/internal/transport"
)

//go:embed lua/*.lua lua/lib/*.lua
var luaFiles embed.FS

// A semaphore runs the scripts of package lock, each after a prelude that maps
// the lock key to one permit. Start reading at lua/prelude.lua.
var (
	prelude        = transport.LoadLuaPrelude(luaFiles, "lua/prelude.lua")
	acquirePrelude = transport.LoadLuaPrelude(luaFiles, "lua/acquire_prelude.lua")
	resizeScript   = transport.NewScript("resize", transport.LoadLua(luaFiles, "lua/resize.lua"))
)
