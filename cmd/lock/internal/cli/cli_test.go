package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDuration(t *testing.T) {
	for text, seconds := range map[string]float64{"30": 30, ".5": 0.5, " 2m\r\n": 120, "1m30s": 90} {
		var d time.Duration
		require.NoError(t, Duration(&d, "", "").Set(text))
		require.Equal(t, seconds, d.Seconds(), text)
	}
	for _, text := range []string{"", "1m30", "1d", "1,000", "-1"} {
		require.Error(t, Duration(new(time.Duration), "", "").Set(text), text)
	}
}
