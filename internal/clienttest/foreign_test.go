package clienttest_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// Only this library's marks and owner suffix may follow a token.
func TestClaimSparesForeignValueThatBeginsWithToken(t *testing.T) {
	const id = "0f8fad5b-d9cb-469f-a165-70867728950e"
	for _, tc := range []struct{ token, rest string }{
		{"worker", " 1"},
		{"worker", " "},
		{"worker", " 1 of 3"},
		{"worker", " 1700000000"},
		{"worker", " on host"},
		{"worker", ":brokenness"},
		{"worker", ":broken 1"},
		{id, " on host"},
	} {
		t.Run(tc.token+tc.rest, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l, value := w.Locker(t), tc.token+tc.rest
				require.NoError(t, w.Client.Set(t.Context(), "lock:n", value, time.Minute).Err())
				_, err := l.TryClaim(t.Context(), "n", tc.token, time.Hour)
				require.ErrorIs(t, err, lock.ErrHeld)
				_, err = l.ExtendClaim(t.Context(), "n", tc.token, time.Hour)
				require.ErrorIs(t, err, lock.ErrLost)
				require.NotErrorIs(t, err, lock.ErrBroken)
				require.ErrorIs(t, l.ReleaseClaim(t.Context(), "n", tc.token), lock.ErrLost)
				require.ErrorIs(t, l.ReleaseTicket(t.Context(), tc.token+":n"), lock.ErrLost)
				require.Equal(t, value, testenv.Must(w.Mini.Get("lock:n")))
				require.LessOrEqual(t, w.Mini.TTL("lock:n"), time.Minute)

				require.NoError(t, l.BreakNow(t.Context(), "n"))
				require.False(t, w.Mini.Exists("lock:n"), "an operator can still free it")
			})
		})
	}
}

// A grant is dated by the server's clock, which a test may have set to 1970.
func TestRandomTokenHoldsWithAnyDate(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.SetTime(time.Unix(10, 0))
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithOwner("me")), "n")
		time.Sleep(10 * time.Millisecond) // it queues
		require.NoError(t, lk.Release(t.Context()))
		defer time.AfterFunc(time.Second, waiter.Cancel).Stop()
		got := waiter.Lock(t)
		require.Contains(t, testenv.Must(w.Mini.Get("lock:n")), " 10 me")
		require.NoError(t, got.Release(t.Context()))
	})
}
