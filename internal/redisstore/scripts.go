package redisstore

import (
	"io/fs"
	"slices"
	"sync"

	"github.com/lock/lock/internal/script"
)

// Scripts holds the Lua scripts that package lock embeds. The header of each
// file in lua/ lists its keys, arguments and replies, and says why a retry is safe.
//
// A script includes shared functions from lua/lib with --@include, and reaches the
// lock key through lua/storage. Check it with "bash .ci/lint lua".
type Scripts struct {
	SetNX          *script.Script
	Acquire, Enter *script.Script
	Renew, Prolong *script.Script
	Release, Hold  *script.Script
	Pass, PassEach *script.Script
	Raise, Probe   *script.Script
	Inspect, Break *script.Script

	files    fs.FS
	variants sync.Map // from fs.FS to *Scripts: see Store.WithKind
}

// LoadScripts loads the scripts from sources, as [script.Load] does.
func LoadScripts(sources ...fs.FS) *Scripts {
	load := func(name string) *script.Script { return script.Load(name, sources...) }
	return &Scripts{
		SetNX: load("set_nx"), Acquire: load("acquire"), Enter: load("enter"),
		Renew: load("renew"), Prolong: load("prolong"),
		Release: load("release"), Hold: load("hold"),
		Pass: load("pass"), PassEach: load("pass_each"),
		Raise: load("raise"), Probe: load("probe"), Inspect: load("inspect"), Break: load("break"),
		files: sources[0],
	}
}

// LoadScript loads a script of overlay, which may include the Store's files.
func (s *Store) LoadScript(name string, overlay fs.FS) *script.Script {
	return script.Load(name, overlay, s.scripts.files)
}

// appendKeys appends the number of keys, and the keys. It leaves out empty ones.
func appendKeys(args []any, keys ...any) []any {
	keys = slices.DeleteFunc(keys, func(key any) bool { return key == "" })
	return append(append(args, len(keys)), keys...)
}
