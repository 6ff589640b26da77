package lease

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/driver"
)

func TestReleaseOutcome(t *testing.T) {
	var (
		refused    = errors.New("OOM")
		unanswered = driver.ErrUnknown
		lost       = unconfirmedLoss
	)
	for _, c := range []struct {
		name        string
		reason, err error
		ambiguous   bool
		result      error
		final       bool
	}{
		{"deleted", ErrReleased, nil, false, nil, true},
		{"gone, and no other delete can have done it", ErrReleased, driver.ErrLost, false, errGone,
			true},
		{"gone, and another delete may have done it, or the lease has run out", ErrReleased,
			driver.ErrLost, true, nil, true},
		{"refused", ErrReleased, refused, false, refused, false},
		{"refused, after one without a reply", ErrReleased, refused, true, refused, false},
		{"no reply", ErrReleased, unanswered, true, unanswered, false},
		{"lost before, and now deleted", lost, nil, false, lost, true},
		{"lost before, and gone", lost, driver.ErrLost, true, lost, true},
		{"lost before, and refused", lost, refused, false, lost, false},
	} {
		result, final := releaseOutcome(c.reason, c.err, c.ambiguous)
		require.Equal(t, c.result, result, c.name)
		require.Equal(t, c.final, final, c.name)
	}
}

var unconfirmedLoss = new(Lease).unconfirmed()

func (l *Lease) unconfirmed() error {
	l.holder = new(Grant)
	return l.expiryErrorLocked()
}

func TestWithDriftCoversDuration(t *testing.T) {
	for _, from := range []time.Duration{
		1, time.Millisecond, 99 * time.Millisecond, time.Second, time.Hour, 10 * 365 * 24 * time.Hour,
	} {
		for k := range time.Duration(200) {
			asked := from + k*1_234_567
			ttl := WithDrift(asked)
			require.GreaterOrEqual(t, ttl-Drift(ttl), asked)
			require.Less(t, ttl-Drift(ttl), asked+4*time.Millisecond, "and hardly longer")
			require.Zero(t, ttl%time.Millisecond)
		}
	}
}
