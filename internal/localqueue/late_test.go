package localqueue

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
			limit.WaitOnly = c.waitOnly
			e := holdEstimate{expected: c.hold, confirmed: time.Now()}
			time.Sleep(c.at - 1)
			require.False(t, limit.isLate(e), "%+v", c)
			time.Sleep(time.Nanosecond)
			require.True(t, limit.isLate(e), "%+v", c)
			require.False(t, TimeLimit{}.isLate(e))
		})
	}
}

// The holder's limit was 1000.
func TestEstimateAfterHold(t *testing.T) {
	for name, c := range map[string]struct {
		expected, longest, hold, spare, want time.Duration
		confirms                             bool
	}{
		"ends before the final part":      {0, 500, 500, 101, 0, false},
		"ends in the final part":          {0, 500, 500, 100, 500, true},
		"fits":                            {0, 200, 200, 50, 0, true},
		"does not fit":                    {0, 200, 200, 49, 200, true},
		"twice the longest":               {0, 100, 200, 1, 200, true},
		"over twice the longest":          {0, 100, 201, 1, 200, true},
		"first hold":                      {0, 0, 900, 1, 200, true},
		"above twice the longest already": {300, 10, 400, 1, 300, true},
		"short and completed":             {200, 200, 40, 1, 40, true},
		"short and interrupted":           {200, 200, 40, 0, 50, true},
		"decays with time to spare":       {160, 200, 200, 101, 150, false},
		"kept in the final part":          {160, 200, 200, 100, 160, true},
		"short hold lowers it at once":    {160, 200, 20, 500, 20, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			holder := TimeLimit{deadline: time.Now().Add(c.spare), total: 1000}
			e := holdEstimate{expected: c.expected, longest: c.longest}.after(c.hold, holder)
			require.Equal(t, c.want, e.expected, name)
			require.Equal(t, c.confirms, !e.confirmed.IsZero(), name)
		})
	}
}

func TestEstimateRemembersLongestHolds(t *testing.T) {
	e := holdEstimate{longest: 160, longestCompleted: 160}
	require.Equal(t, holdEstimate{longest: 150, longestCompleted: 150}, e.after(149, TimeLimit{}))
	require.Equal(t, holdEstimate{longest: 151, longestCompleted: 151}, e.after(151, TimeLimit{}))
	interrupted := e.after(400, spent)
	require.EqualValues(t, 400, interrupted.longest)
	require.EqualValues(t, 150, interrupted.longestCompleted)
}

func TestShortHoldLeavesMarginForUnevenWork(t *testing.T) {
	for longestCompleted, want := range map[time.Duration]time.Duration{0: 200, 256: 240, 272: 250} {
		e := holdEstimate{expected: 320, longestCompleted: longestCompleted}
		require.Equal(t, want, e.after(200, TimeLimit{}).expected)
	}
}

// A caller with a short limit does not take the estimate from those with a longer one.
func TestEstimateExpiresForEachCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := holdEstimate{longest: time.Hour}.after(time.Hour, spent)
		time.Sleep(29 * time.Second)
		e = e.after(time.Hour, limitFromNow(time.Hour)) // confirms nothing
		require.Equal(t, time.Second/2, limitFromNow(time.Second).untilLate(e))
		time.Sleep(time.Millisecond)
		require.Equal(t, time.Second*9/10, limitFromNow(time.Second).untilLate(e))
		require.Equal(t, time.Second, limitFromNow(2*time.Second).untilLate(e))
	})
}
