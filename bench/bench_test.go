package main

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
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
		pairs: 8, ops: 6, rounds: 3, each: 30 * time.Millisecond,
		hold: 200 * time.Millisecond, holdTTL: 500 * time.Millisecond, faultTTL: 300 * time.Millisecond,
		goroutines: []int{2, 64}, processes: []int{2}, locks: []int{1, 200},
		waiters: []int{1, 50}, names: []int{1, 50}, held: []int{1, 50},
		burst: []int{200}, busy: []int{2},
	}
}

func TestScenarios(t *testing.T) {
	c := tiny()
	c.url = "redis://" + redistest.Start(t, redistest.Redis7).Addr()
	for _, scenario := range scenarios {
		t.Run(scenario.name, func(t *testing.T) {
			s := &env{ctx: t.Context(), config: c, name: scenario.name}
			require.NoError(t, s.runScenario(scenario.run))
			require.NotEmpty(t, s.Title)
			require.NotEmpty(t, s.Text)
			require.NotEmpty(t, s.Tables)
			for _, table := range s.Tables {
				require.NotEmpty(t, table.Rows, table.Head)
				for _, row := range table.Rows {
					require.Len(t, row, len(table.Head))
				}
			}
		})
	}
}

func TestSettingsQuickKeepsFlags(t *testing.T) {
	c, names, err := settings([]string{"-quick", "-ops", "5", "handoff"})
	require.NoError(t, err)
	require.Equal(t, []string{"handoff"}, names)
	want := quick
	want.ops = 5
	require.Equal(t, want, c)
	_, _, err = settings([]string{"nonsense"})
	require.Error(t, err)
}

func TestWireCountsCommands(t *testing.T) {
	c := counted{wire: &wire{}}
	text := "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\n*1\r\n\r\n*1\r\n$4\r\nPING\r\n"
	for i := range text { // a write may end anywhere
		c.count([]byte(text[i : i+1]))
	}
	require.EqualValues(t, 2, c.wire.commands.Load())
}

func TestWithoutStalls(t *testing.T) {
	good, stalls := withoutStalls([][]float64{{100, 90, 110, 100}, {50, 0, 55, 50}})
	require.Equal(t, [][]float64{{100, 110, 100}, {50, 55, 50}}, good)
	require.Equal(t, []int{0, 1}, stalls)
}

func TestJainIndex(t *testing.T) {
	even, hog := tally{Cycles: []int{5, 5, 5, 5}}, tally{Cycles: []int{20, 0, 0, 0}}
	require.Equal(t, 1.0, even.jain())
	require.Equal(t, 0.25, hog.jain())
}

type gate chan struct{}

func (g gate) Release(context.Context) error {
	<-g
	return nil
}

func TestPingPongLimitAllowsForWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := make(gate, 1)
		s := &session{acquire: func(ctx context.Context, _ string) (releaser, error) {
			select {
			case g <- struct{}{}:
				return g, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}}
		times, err := pingPong(s, s, 50, slowWait)(t.Context())
		require.NoError(t, err)
		require.Len(t, times, 50)
	})
}
