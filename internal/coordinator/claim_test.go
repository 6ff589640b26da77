package coordinator_test

import (
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestLongClaimReportsHeldAfterOneRoundTrip(t *testing.T) {
	for name, token := range map[string]string{"random": "", "own": uuid.New().String()} {
		t.Run(name, func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				l := newLocker(w.Client)
				testenv.Must(l.Claim(t.Context(), "n", uuid.New().String(), time.Hour))
				w.Proxy.Latency(80 * time.Millisecond)
				_, err := l.Claim(timeout(t, 120*time.Millisecond), "n", token, time.Hour)
				assert.Equal(t, []error{lock.ErrHeld}, sentinelsOf(err), "%v", err)
			})
		})
	}
}

func TestLongClaimsOfOneLockerKeepOrder(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
		l := newLocker(w.Client)
		testenv.Must(l.Claim(t.Context(), "n", "", time.Second))
		w.Proxy.Latency(80 * time.Millisecond)
		var all sync.WaitGroup
		order := make(chan int, 3)
		for i := range cap(order) {
			all.Go(func() {
				claim := testenv.Must(l.Claim(t.Context(), "n", "", time.Hour))
				order <- i
				assert.NoError(t, l.ReleaseClaim(t.Context(), "n", claim.Token))
			})
			time.Sleep(10 * time.Millisecond)
		}
		all.Wait()
		assert.Equal(t, []int{0, 1, 2}, []int{<-order, <-order, <-order})
	})
}

func TestClaimOfMinuteNeedsNoExtension(t *testing.T) {
	for lostReplies := range 2 {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			testenv.Must(l.Claim(t.Context(), "other", "mine", time.Hour)) // loads the script
			if lostReplies > 0 {
				w.Proxy.On(testenv.SetNX, redistest.DropReply())
			}
			before := w.Commands()
			testenv.Must(l.Claim(t.Context(), "n", "", time.Minute))
			require.Equal(t, 1+lostReplies, w.Commands()-before)
			require.Equal(t, time.Minute, w.Mini.TTL("lock:n"))
		})
	}
}
