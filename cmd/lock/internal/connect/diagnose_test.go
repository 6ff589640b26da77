package connect

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/internal/testenv"
)

func TestDiagnoseDefaultAddress(t *testing.T) {
	t.Setenv("REDIS_URL", "")
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	err := testenv.Must(new(Config).Endpoints())[0].diagnose(refused)
	require.ErrorContains(t, err, "neither --url nor REDIS_URL")
	require.False(t, exit.HasStatus(err), "run must retry")
}
