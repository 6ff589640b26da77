package redistest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A server that is starting or restarting does not listen. If another took its
// port meanwhile, the test would talk to the wrong server.
func TestPortsStayReservedWhileServerIsDown(t *testing.T) {
	s := StartNode(t, Redis7)
	addrs := []string{s.Addr(), "127.0.0.1:" + s.BusPort()}
	s.Kill()
	for _, addr := range addrs {
		_, err := reservePort(addr)
		require.Error(t, err, addr)
	}
	s.Restart(t)

	s.close()
	for _, addr := range addrs {
		// A child process keeps a copy of the socket between fork and exec.
		require.Eventually(t, func() bool {
			p, err := reservePort(addr)
			return err == nil && p.Close() == nil
		}, waitLimit, time.Millisecond, addr)
	}
}
