//go:build linux

package supervise

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDetachWaitsForSignalThatKilledCommand(t *testing.T) {
	for delay, want := range map[time.Duration]bool{handlerDelay - 1: false, handlerDelay + 1: true} {
		synctest.Test(t, func(t *testing.T) {
			signals := make(chan os.Signal, 1)
			defer time.AfterFunc(delay, func() { signals <- syscall.SIGTERM }).Stop()
			s := &supervisor{ // with SingleChild, no signal is sent after the exit
				job:    &job{exited: true, status: syscall.WaitStatus(syscall.SIGTERM)},
				Detach: true, SingleChild: true,
				received: map[os.Signal]time.Time{},
			}
			require.Equal(t, want, s.detach(signals))
		})
	}
}
