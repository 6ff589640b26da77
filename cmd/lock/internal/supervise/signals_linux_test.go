package supervise

import (
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// delayHandler gives sig to a thread that runs no handler, like one that has lost its processor just after it
// took a signal. The thread resumes when the test ends, or when due accepts its status in /proc.
func delayHandler(t *testing.T, sig syscall.Signal, due func(status string) bool) <-chan os.Signal {
	signals, taken := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(signals, sig)
	var thread sync.WaitGroup
	t.Cleanup(func() {
		thread.Wait()
		signal.Stop(signals)
	})
	thread.Go(func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		var blocked, before unix.Sigset_t
		blocked.Val[0] = 1<<(sig-1) | 1<<(syscall.SIGCHLD-1)
		assert.NoError(t, unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &before))
		assert.NoError(t, unix.Tgkill(os.Getpid(), unix.Gettid(), sig))
		close(taken)
		for ; t.Context().Err() == nil; time.Sleep(time.Millisecond) {
			if status, _ := os.ReadFile("/proc/thread-self/status"); due(string(status)) {
				break
			}
		}
		assert.NoError(t, unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil))
	})
	<-taken
	return signals
}

func TestAwaitSignalsWaitsForHandlerOnAnotherThread(t *testing.T) {
	pending := fmt.Sprintf("SigPnd:\t%016x", 1<<(syscall.SIGQUIT-1)|1<<(syscall.SIGCHLD-1))
	signals := delayHandler(t, syscall.SIGQUIT, func(status string) bool { return strings.Contains(status, pending) })
	awaitSignals(time.Minute)
	require.Len(t, signals, 1)
}

func TestAwaitSignalsGivesUpOnThreadThatBlocksSignals(t *testing.T) {
	signals := delayHandler(t, syscall.SIGQUIT, func(string) bool { return false })
	awaitSignals(time.Millisecond)
	require.Empty(t, signals)
}

// Each thread that awaitSignals has waited for keeps its SIGCHLD pending.
func TestAwaitSignalsHasOneDeadlineForAllThreads(t *testing.T) {
	for range 4 {
		delayHandler(t, syscall.SIGQUIT, func(string) bool { return false })
	}
	awaitSignals(50 * time.Millisecond)
	pending := fmt.Sprintf("SigPnd:\t%016x", 1<<(syscall.SIGQUIT-1)|1<<(syscall.SIGCHLD-1))
	awaited := 0
	for _, thread := range threads() {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/status", thread)) // the thread may have exited
		if strings.Contains(string(status), pending) {
			awaited++
		}
	}
	require.LessOrEqual(t, awaited, 1)
}
