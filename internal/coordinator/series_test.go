package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReservationSurvivesOnlyTheWayIntoTheQueue(t *testing.T) {
	before := contention{expected: 100, streakLimit: 200, yields: 3}
	kept := contention{expected: 100}
	for name, c := range map[string]struct {
		foundHeld bool
		try       result
		want      contention
	}{
		"first refusal":  {false, result{outcome: outcomeHeld, held: true}, kept},
		"queued":         {true, result{outcome: outcomeQueued, held: true}, kept},
		"second refusal": {true, result{outcome: outcomeHeld, held: true}, contention{}},
		"no reply":       {false, result{outcome: outcomeInDoubt, unknown: true}, contention{}},
	} {
		a := attemptSeries{contention: before, foundHeld: c.foundHeld}
		require.Equal(t, c.want, a.contentionAfter(&c.try), name)
	}
}
