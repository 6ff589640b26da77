package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCallerBecomesLate(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		hold, at time.Duration
		waitOnly bool
	}{
		{hold: 0, at: 900 * ms},
		{hold: 80 * ms, at: 900 * ms},
		{hold: 84 * ms, at: 895 * ms},
		{hold: 396 * ms, at: 505 * ms},
		{hold: 404 * ms, at: 500 * ms},
		{hold: time.Hour, at: 500 * ms},
		{hold: time.Hour, at: 900 * ms, waitOnly: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			limit := limitFromNow(time.Second)
			limit.waitOnly = c.waitOnly
			time.Sleep(c.at - 1)
			require.False(t, limit.isLate(c.hold), "%+v", c)
			time.Sleep(time.Nanosecond)
			require.True(t, limit.isLate(c.hold), "%+v", c)
			require.False(t, TimeLimit{}.isLate(c.hold))
		})
	}
}

// The holder's limit was 1000.
func TestEstimateAfterHold(t *testing.T) {
	for name, c := range map[string]struct {
		expected, previous, hold, spare, want time.Duration
		confirms                              bool
	}{
		"ends before the final part":   {0, 500, 500, 101, 0, false},
		"ends in the final part":       {0, 500, 500, 100, 500, true},
		"fits":                         {0, 200, 200, 50, 0, true},
		"does not fit":                 {0, 200, 200, 49, 200, true},
		"twice the previous":           {0, 100, 200, 1, 200, true},
		"over twice the previous":      {0, 100, 201, 1, 200, true},
		"no previous":                  {0, 0, 900, 1, 900, true},
		"short previous lowers none":   {300, 10, 400, 1, 300, true},
		"short and completed":          {200, 200, 30, 1, 30, true},
		"short but interrupted":        {200, 200, 30, 0, 200, true},
		"decays with time to spare":    {160, 200, 200, 101, 150, false},
		"kept in the final part":       {160, 200, 200, 100, 160, true},
		"short hold lowers it at once": {160, 200, 20, 500, 20, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			holder := TimeLimit{deadline: time.Now().Add(c.spare), total: 1000}
			e := holdEstimate{expected: c.expected, previous: c.previous}.after(c.hold, holder)
			require.Equal(t, c.want, e.expected, name)
			require.Equal(t, c.confirms, !e.confirmed.IsZero(), name)
		})
	}
	require.Equal(t, holdEstimate{expected: 150, previous: 400}, holdEstimate{expected: 160}.after(400, TimeLimit{}))
}

func TestEstimateExpiresWithoutConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q localQueue[int, int]
		q.enter("k", 0, rank{})
		seenBy := func(caller TimeLimit) time.Duration {
			q.enter("k", 0, rank{limit: caller})
			return q.expectedHold("k")
		}
		q.recordHold("k", time.Minute, spent, false)
		time.Sleep(35 * time.Second)
		q.recordHold("k", time.Second, limitFromNow(time.Hour), false)
		require.Equal(t, time.Second, seenBy(limitFromNow(time.Second)))
		time.Sleep(time.Millisecond)
		waitOnly := limitFromNow(time.Second)
		waitOnly.waitOnly = true
		for _, other := range []TimeLimit{{}, waitOnly, limitFromNow(2 * time.Second)} {
			require.Equal(t, time.Second, seenBy(other))
		}
		require.Zero(t, seenBy(limitFromNow(time.Second)))
	})
}
