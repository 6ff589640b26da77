package history

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTimelineShowsEarlyExpiry(t *testing.T) {
	events := slices.Concat(held(1, 1, 10*ms, 990*ms, 1), held(2, 1, 950*ms, 960*ms, 2), []Event{
		{Kind: KeyChanged, Name: "n", At: 940 * ms, Outcome: "expired"},
		{Kind: KeyChanged, Name: "other", At: 941 * ms, Outcome: "del"},
	})
	overlaps := check(events).Overlaps
	require.Len(t, overlaps, 1)
	require.Equal(t, `-940.0ms worker 1: acquired, fence 1, sent -940.0ms, deadline +47.0ms
-10.0ms server: expired
+0.0ms worker 2: acquired, fence 2, sent +0.0ms, deadline +987.0ms
+10.0ms worker 2: release, deadline +987.0ms
+40.0ms worker 1: release, deadline +47.0ms`, Timeline(events, overlaps[0]))
}
