package output

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestOldestFirstUnknownTimeLast(t *testing.T) {
	var unknown, older, newer lock.Info
	older.Since, newer.Since = time.Unix(1, 0), time.Unix(2, 0)
	require.Equal(t, []lock.Info{older, newer, unknown}, OldestFirst([]lock.Info{newer, unknown, older}))
}
