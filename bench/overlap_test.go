package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// validBetween returns a lock that is granted after from and lost after until.
func validBetween(from, until time.Duration) tryHold {
	start := time.Now()
	return func(ctx context.Context, _ string) (context.Context, func(), error) {
		if time.Since(start) < from {
			return nil, nil, lock.ErrHeld
		}
		valid, cancel := context.WithDeadline(ctx, start.Add(until))
		return valid, cancel, nil
	}
}

func TestMeasureOverlapReportsOutcome(t *testing.T) {
	const s, never = time.Second, time.Hour
	for want, c := range map[string]struct{ firstLost, secondGranted, secondLost time.Duration }{
		"none, kept":       {never, 8 * s, never},
		"none, lost":       {2 * s, 3 * s, never},
		"under 0.1s, lost": {time.Millisecond, 0, never},
		"2.0s, lost":       {3 * s, s, never},
		"1.0s, kept":       {never, s, 2 * s},
		"4.0s, ongoing":    {never, 3 * s, never},
	} {
		synctest.Test(t, func(t *testing.T) {
			first := must(validBetween(0, c.firstLost).poll(t.Context(), "job", nil))
			rival := validBetween(c.secondGranted, c.secondLost)
			got, err := measureOverlap(t.Context(), first, rival, "job", 7*s)
			require.NoError(t, err)
			require.Equal(t, want, got.String())
		})
	}
}

func TestMeasureOverlapFailsWithoutSecondGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := must(validBetween(0, time.Hour).poll(t.Context(), "job", nil))
		rival := validBetween(time.Hour, time.Hour)
		_, err := measureOverlap(t.Context(), first, rival, "job", time.Second)
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}
