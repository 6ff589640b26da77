package driver_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/driver"
)

// verdict is an error that says whether its command went unanswered.
type verdict bool

func (verdict) Error() string      { return "verdict" }
func (v verdict) Unanswered() bool { return bool(v) }

func TestUnanswered(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want int
	}{
		"success":             {nil, 0},
		"refusal":             {errors.New("refused"), 0},
		"unknown outcome":     {fmt.Errorf("wrapped: %w", driver.ErrUnknown), 3},
		"error of a proxy":    {errors.Join(driver.ErrUnknown, verdict(false)), 0},
		"no connection found": {fmt.Errorf("wrapped: %w", verdict(true)), 3},
	} {
		require.Equal(t, c.want, driver.Unanswered(2, c.err), name)
	}
}
