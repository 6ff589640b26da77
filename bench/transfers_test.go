package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestTransfersCountOnlyCallsWithoutStuckAccount(t *testing.T) {
	var calls atomic.Int32
	refuse := func(_ context.Context, keys []string, _ func(context.Context) error) error {
		if !slices.Contains(keys, "c") {
			calls.Add(1)
		}
		return lock.ErrHeld
	}
	w := transferLoad{accounts: 3, rate: 1000, stuck: true}
	got, err := w.run(t.Context(), []doAllFunc{refuse}, []string{"a", "b", "c"}, 30*time.Millisecond)
	require.NoError(t, err)
	require.NotZero(t, calls.Load())
	require.Regexp(t, fmt.Sprintf("^%d of %[1]d, ", calls.Load()), got)
}

func TestTransfersDetectTwoHolders(t *testing.T) {
	noLock := func(ctx context.Context, _ []string, fn func(context.Context) error) error { return fn(ctx) }
	w := transferLoad{accounts: 2, rate: 1000, hold: 100 * time.Millisecond}
	_, err := w.run(t.Context(), []doAllFunc{noLock}, []string{"a", "b"}, 30*time.Millisecond)
	require.ErrorContains(t, err, "two holders")
}

func TestTransfersPickEveryPairOfAccounts(t *testing.T) {
	for shared, want := range map[bool][][2]int{
		false: {{0, 1}, {0, 2}, {1, 0}, {1, 2}, {2, 0}, {2, 1}},
		true:  {{2, 0}, {2, 1}},
	} {
		random, seen := rand.New(rand.NewPCG(0, 0)), map[[2]int]bool{}
		for range 100 {
			from, to := transferLoad{accounts: 3, shared: shared}.pick(random)
			seen[[2]int{from, to}] = true
		}
		require.ElementsMatch(t, want, slices.Collect(maps.Keys(seen)))
	}
}
