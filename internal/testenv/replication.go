package testenv

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"

	"github.com/lock/lock/internal/redistest"
)

// Replication is what a World's server reports about replication.
type Replication struct {
	ID       atomic.Int64           // master_replid; a restart or a promotion changes it
	Replicas atomic.Int64           // how many INFO lists, and the reply to WAIT
	Extra    atomic.Pointer[string] // further lines for INFO
}

func (r *Replication) info() string {
	var b strings.Builder
	fmt.Fprintf(&b, "role:master\r\nmaster_replid:%040x\r\n", r.ID.Load())
	for i := range r.Replicas.Load() {
		fmt.Fprintf(&b, "slave%d:ip=127.0.0.1,port=%d,state=online,offset=1,lag=0\r\n", i, 7000+i)
	}
	if extra := r.Extra.Load(); extra != nil {
		b.WriteString(*extra)
	}
	return b.String()
}

// Replicate makes the server reply to INFO and WAIT like a primary with one
// replica.
func (w *World) Replicate(t *testing.T) *Replication {
	t.Helper()
	return Replicate(t, w.Mini)
}

// Replicate is [World.Replicate] for a server outside a World.
func Replicate(t *testing.T, m *miniredis.Miniredis) *Replication {
	t.Helper()
	r := new(Replication)
	r.Replicas.Store(1)
	uptime := redistest.UptimeOf(m)
	m.Server().SetPreHook(func(peer *server.Peer, command string, args ...string) bool {
		if uptime.Hook(peer, command, args...) {
			return true
		}
		switch command {
		case "INFO":
			peer.WriteBulk(r.info())
		case "WAIT":
			peer.WriteInt(int(r.Replicas.Load()))
		default:
			return false
		}
		return true
	})
	return r
}
