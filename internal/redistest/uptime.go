package redistest

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
)

// Uptime is what a [Mini] reports about its start. miniredis itself lacks these sections
// of INFO, so a Locker would skip its restart check there. A Mini has been up for a day.
type Uptime struct {
	mu       sync.Mutex // guards the fields below
	started  time.Time
	run      int
	loaded   Loaded
	standing bool
}

// Loaded is what a server has loaded at its start, as lines of INFO persistence.
type Loaded string

// The files that a server can load.
const (
	LoadedNothing  Loaded = ""
	LoadedSnapshot Loaded = "rdb_last_load_keys_loaded:1\r\n"
	LoadedAOF      Loaded = "aof_last_rewrite_time_sec:-1\r\naof_base_size:89\r\n"
)

// uptimes maps each Mini to its Uptime.
var uptimes sync.Map

// UptimeOf returns the Uptime of a server from [Mini].
func UptimeOf(m *miniredis.Miniredis) *Uptime {
	u, _ := uptimes.Load(m)
	return u.(*Uptime)
}

// Restart makes the server report that it has just started. It leaves the keys and the
// connections to the caller.
func (u *Uptime) Restart(loaded Loaded) { u.Replace(loaded, 0) }

// Replace is like Restart, but reports a server that has already been running for a while, as
// after a rollout.
func (u *Uptime) Replace(loaded Loaded, uptime time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.started, u.run, u.loaded = time.Now().Add(-uptime), u.run+1, loaded
}

// StandStill makes the server always report an uptime of zero.
func (u *Uptime) StandStill() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.standing = true
}

// Hook is the server's pre-hook. A test that installs another should call it from there.
func (u *Uptime) Hook(peer *server.Peer, command string, args ...string) bool {
	if command != "INFO" || len(args) != 1 {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	switch now := time.Now(); strings.ToLower(args[0]) {
	case "server":
		seconds := now.Unix() - u.started.Unix()
		if u.standing {
			seconds = 0
		}
		peer.WriteBulk(fmt.Sprintf("# Server\r\nrun_id:%040x\r\nserver_time_usec:%d\r\nuptime_in_seconds:%d\r\n",
			u.run, now.UnixMicro(), seconds))
	case "persistence":
		peer.WriteBulk("# Persistence\r\n" + string(u.loaded))
	default:
		return false
	}
	return true
}
