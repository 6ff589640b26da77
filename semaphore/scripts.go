package semaphore

import (
	"embed"

	"github.com/lock/lock/internal/call"
)

//go:embed lua/*.lua lua/lib/*.lua
var luaFiles embed.FS

// A semaphore runs the scripts of package lock, each after a prelude that maps
// the lock key to one permit. Start reading at lua/prelude.lua.
var (
	prelude        = call.LoadLuaPrelude(luaFiles, "lua/prelude.lua")
	acquirePrelude = call.LoadLuaPrelude(luaFiles, "lua/acquire_prelude.lua")
	resizeScript   = call.NewScript("resize", call.LoadLua(luaFiles, "lua/resize.lua"))
)
