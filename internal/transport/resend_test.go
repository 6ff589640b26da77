package transport

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

func TestResendAfterBreakMustEmptyPoolQuickly(t *testing.T) {
	require.False(t, new(Resender).Again(nil, &Failure{brokeUnused: true}, 0), "the pool was empty")
	for name, tt := range map[string]struct {
		idle         int
		after, limit time.Duration
		want         bool
	}{
		"fewer connections":   {idle: 4, after: quick - 1, want: true},
		"as many connections": {idle: 5},
		"the last connection": {idle: 0, want: true},
		"too slow":            {idle: 4, after: quick},
		"within the limit":    {idle: 4, after: quick/2 - 1, limit: quick / 2, want: true},
		"past the limit":      {idle: 4, after: quick / 2, limit: quick / 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r Resender
			require.True(t, r.Again(nil, &Failure{brokeUnused: true, idle: 5}, tt.limit), name)
			time.Sleep(tt.after)
			require.Equal(t, tt.want, r.Again(nil, &Failure{brokeUnused: true, idle: tt.idle}, tt.limit), name)
		})
	}
}

func TestOnlyPromptBreakAllowsResend(t *testing.T) {
	rdb := redistest.MiniClient(t, redistest.Mini(t))
	c := New(rdb)
	synctest.Test(t, func(t *testing.T) {
		b := c.newBudget(t.Context(), c.pool(), 0)
		time.Sleep(quick - 1)
		require.True(t, b.brokeUnused(io.EOF))
		require.False(t, b.brokeUnused(&net.OpError{Op: "dial", Err: io.EOF}))
		c.primary.dialsAhead = true
		require.False(t, b.brokeUnused(io.EOF))
		c.primary.dialsAhead = false
		time.Sleep(time.Nanosecond)
		require.False(t, b.brokeUnused(io.EOF))
	})
}
