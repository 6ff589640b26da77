package testenv

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// Replication is what a World's server reports about replication.
type Replication struct {
	ID       atomic.Int64 // master_replid; a restart or a promotion changes it
	Replicas atomic.Int64 // the reply to WAIT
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
	require.NoError(t, redistest.MiniClient(t, m).Ping(t.Context()).Err()) // starts the server
	r := new(Replication)
	r.Replicas.Store(1)
	m.Server().SetPreHook(func(peer *server.Peer, command string, _ ...string) bool {
		switch command {
		case "INFO":
			peer.WriteBulk(fmt.Sprintf("role:master\r\nmaster_replid:%040x\r\n", r.ID.Load()))
		case "WAIT":
			peer.WriteInt(int(r.Replicas.Load()))
		default:
			return false
		}
		return true
	})
	return r
}
