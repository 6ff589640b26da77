package redisstore

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHistoryKeepsLast64Runs(t *testing.T) {
	for runs, oldest := range map[int]string{64: "0", 65: "1"} {
		h := historyOf(nil)
		for i := range runs {
			h.recordReport(report{runID: strconv.Itoa(i), loaded: "all", started: time.Now()})
		}
		cleared := strings.Fields(string(h.appendCleared(nil, time.Second, time.Now())))
		require.Len(t, cleared, 64)
		require.Equal(t, oldest, cleared[0])
	}
}
