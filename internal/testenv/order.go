package testenv

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// NextFairnessWindow returns when the fairness window of now's period opens.
func NextFairnessWindow(now time.Time) time.Time {
	const period, open = 2 * time.Second, 40 * time.Millisecond // as in the Lua scripts
	return now.Truncate(period).Add(period - open)
}

// RequireClaimsTakeTurns has each Locker claim the name "n" in a loop and never
// release it. After the first rounds, the order must repeat.
func RequireClaimsTakeTurns(t *testing.T, lockers []*lock.Locker, ttl time.Duration) {
	t.Helper()
	n := len(lockers)
	ctx, cancel := context.WithCancel(t.Context()) // callers near a deadline would lose their order
	defer cancel()
	time.AfterFunc(time.Duration(15*n)*ttl, cancel)
	var all sync.WaitGroup
	var mu sync.Mutex // guards order
	var order []int
	for i, l := range lockers {
		all.Go(func() {
			for ctx.Err() == nil {
				if _, err := l.Claim(ctx, "n", "", ttl); err == nil {
					mu.Lock()
					order = append(order, i)
					mu.Unlock()
				}
			}
		})
	}
	all.Wait()
	require.Greater(t, len(order), 9*n)
	require.Equal(t, order[4*n:len(order)-n], order[5*n:], "the whole order is %v", order)
	for i := range lockers {
		require.Contains(t, order[4*n:5*n], i)
	}
}
