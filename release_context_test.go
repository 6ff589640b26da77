package lock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestReleaseReturnsSoonAfterCancellation(t *testing.T) {
	const ms = time.Millisecond
	hungUp := errors.New("hung up")
	for name, tc := range map[string]struct {
		watched  bool          // a goroutine waits for the lock's context to end
		held     time.Duration // how long the lock is held
		cancel   time.Duration // when the caller cancels, counted from the start of Release
		min, max time.Duration // bounds on the time from the cancellation to the return
	}{
		"unwatched":           {held: time.Second, cancel: ms, max: 20 * ms},
		"watched":             {watched: true, held: time.Second, cancel: 21 * ms, max: 20 * ms},
		"in a retry":          {held: time.Second, cancel: 1500 * ms, max: 20 * ms},
		"watched, in a retry": {watched: true, held: time.Second, cancel: 1500 * ms, max: 20 * ms},
		// Within selfCancelWindow (20 ms), Release may have caused the cancellation, so it tries for a second.
		"watched, at the start": {watched: true, held: time.Second, cancel: 19 * ms, min: time.Second, max: 1020 * ms},
		// Right after a reply, a command runs in the caller's goroutine, and only its timeout ends the read.
		"after a short hold":          {cancel: 21 * ms, max: time.Second},
		"watched, after a short hold": {watched: true, cancel: 21 * ms, max: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := testenv.Acquire(t, w.Locker(t), "n")
				if tc.watched {
					go func() { <-lk.Context().Done() }()
				}
				synctest.Wait()
				time.Sleep(tc.held)
				defer w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.HoldRequest()).Off()

				cancelled := time.Now().Add(tc.cancel)
				err := lk.Release(testenv.CancelAfter(t, tc.cancel, hungUp))
				require.WithinRange(t, time.Now(), cancelled.Add(tc.min), cancelled.Add(tc.max))
				require.ErrorIs(t, err, hungUp)
				require.ErrorIs(t, err, context.Canceled)
				require.ErrorIs(t, err, lock.ErrUnknown)
				require.NotErrorIs(t, err, context.DeadlineExceeded)
			})
		})
	}
}

// The release's own deadline races with the cancellation propagated from ctx.
func TestReleaseDeadlineIsNotCancellation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for range 50 {
			lk := testenv.Acquire(t, l, "n")
			lk.Context().Done() // marks the context as watched
			w.Proxy.Silence()
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			require.NotErrorIs(t, lk.Release(ctx), context.Canceled)
			cancel()
			w.Proxy.Heal()
			testenv.Settle(t, l)
		}
	})
}
