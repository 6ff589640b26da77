package load_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// Deadlines expire at every stage of a command, also while go-redis routes or writes its
// pipeline. No call may panic, and the patient ones in the same pipelines must succeed.
func TestDeadlinesExpireUnderLoadOnCluster(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16)) // so that threads are preempted anywhere
	l := lock.New(redistest.SharedCluster(t).Client(t), lock.WithLogger(slog.New(slog.DiscardHandler)))
	var calls, expired, maxTimeout atomic.Int64
	maxTimeout.Store(int64(20 * time.Millisecond))
	call := func() {
		n := calls.Add(1)
		patient, timeout, do := n%10 == 0, time.Duration(rand.N(maxTimeout.Load())), l.Do
		if patient {
			timeout = 10 * time.Second
		}
		if n%20 == 0 {
			do = l.TryDo // Do would hide a failed pipeline by retrying
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		switch err := do(ctx, fmt.Sprint(n), func(context.Context) error { return nil }); {
		case patient:
			assert.NoError(t, err)
		case err != nil: // these steps balance when a third expires, on any machine
			expired.Add(1)
			maxTimeout.Add(2 * int64(time.Microsecond))
		case maxTimeout.Load() > int64(time.Millisecond):
			maxTimeout.Add(-int64(time.Microsecond))
		}
	}
	running := within(t, size(45*time.Second, 10*time.Minute))
	var all sync.WaitGroup
	for range 400 {
		all.Go(func() {
			for running.Err() == nil && !t.Failed() {
				assert.NotPanics(t, call)
			}
		})
	}
	all.Wait()
	t.Logf("%d of %d calls expired", expired.Load(), calls.Load())
	require.Greater(t, expired.Load(), calls.Load()/10)
	require.NoError(t, l.Wait(within(t, time.Minute)))
}
