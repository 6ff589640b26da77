package testenv

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// RequireClaimsTakeTurns has each Locker claim the name "n" in a loop and never
// release it. After the first rounds, the order must repeat.
func RequireClaimsTakeTurns(t *testing.T, lockers []*lock.Locker, ttl time.Duration) {
	t.Helper()
	n := len(lockers)
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(15*n)*ttl)
	defer cancel()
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
	require.Equal(t, order[2*n:len(order)-n], order[3*n:], "the whole order is %v", order)
	for i := range lockers {
		require.Contains(t, order[2*n:3*n], i)
	}
}
