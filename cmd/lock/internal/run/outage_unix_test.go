//go:build unix

package run

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/internal/testenv"
)

func TestRetryWindowFollowsMinHold(t *testing.T) {
	for _, c := range []struct {
		runner
		want time.Duration
	}{
		{runner{minHold: time.Hour}, 0},
		{runner{noWait: true}, 0},
		{runner{noWait: true, wait: time.Second}, 0},
		{runner{noWait: true, minHold: 118 * time.Second}, 59 * time.Second},
		{runner{noWait: true, minHold: 122 * time.Second}, time.Minute},
		{runner{noWait: true, minHold: time.Hour, wait: 5 * time.Second}, 5 * time.Second},
		{runner{noWait: true, minHold: time.Hour, wait: time.Hour}, time.Minute},
	} {
		require.Equal(t, c.want, c.retryWindow(), "%+v", c.runner)
	}
}

// The supervisor counts --grace back from the deadline, so a time to stop would be deducted twice.
func TestRunKeepsLockForWholeLeaseInOutage(t *testing.T) {
	for name, conn := range map[string]*connect.Config{"lock": {}, "permit": {Permits: 2}, "reader": {Shared: true}} {
		conn.TTL = testenv.TTL
		r := &runner{conn: conn}
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := testenv.Must(r.runLocker([]redis.UniversalClient{w.Client}, w.Start))
				defer testenv.Settle(t, l)
				lk := testenv.Acquire(t, l, "j")
				w.Proxy.Silence()
				defer w.Proxy.Heal()
				<-lk.Context().Done()
				require.Equal(t, conn.TTL-testenv.Drift(conn.TTL), w.Elapsed())
			})
		})
	}
}
