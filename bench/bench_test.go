package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

func TestMain(m *testing.M) {
	if text := os.Getenv(childJob); text != "" { // started as a child by a scenario
		exit(child(text))
	}
	if args := os.Args[1:]; len(args) == 5 && args[0] == asOneProcess {
		exit(try(func() { oneProcess(args[1], args[2], args[3], args[4]) }))
	}
	os.Exit(redistest.Main(m))
}

// tiny returns the smallest configuration that exercises every measurement.
func tiny() config {
	return config{
		pairs: 4, ops: 6, rounds: 3, run: 90 * time.Millisecond,
		holdTTL: 500 * time.Millisecond, faultTTL: 300 * time.Millisecond,
		processes: 2, rateStep: 400, locks: []int{200}, burst: []int{200},
	}
}

func TestSettingsQuickKeepsFlags(t *testing.T) {
	c, names, err := settings([]string{"-quick", "-ops", "5", "burst"})
	require.NoError(t, err)
	require.Equal(t, []string{"burst"}, names)
	want := quick
	want.ops = 5
	require.Equal(t, want, c)
	_, _, err = settings([]string{"nonsense"})
	require.Error(t, err)
	_, _, err = settings([]string{"-rate-step", "0"})
	require.ErrorContains(t, err, "must be positive")
}

func TestWithoutStalls(t *testing.T) {
	good, stalls := withoutStalls([][]float64{{100, 90, 110, 100}, {50, 0, 55, 50}})
	require.Equal(t, [][]float64{{100, 110, 100}, {50, 55, 50}}, good)
	require.Equal(t, []int{0, 1}, stalls)
}
