package lockcron_test

import (
	"log"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

var refusals = []error{&lock.GracePeriodError{Remaining: time.Minute}, lock.ErrNotReplicated}

// captureLog collects the output of slog's default logger until the test ends.
func captureLog(t *testing.T) *strings.Builder {
	out, previous := new(strings.Builder), log.Writer()
	log.SetOutput(out)
	t.Cleanup(func() { log.SetOutput(previous) })
	return out
}

func TestLockerLogsSkipUnlessHeld(t *testing.T) {
	store, logged := locktest.New(t), captureLog(t)
	locker := lockcron.Locker(lock.NewWithStore(store))
	store.Take("job", time.Hour)
	_, err := locker.Lock(t.Context(), "job")
	require.ErrorIs(t, err, lock.ErrHeld)
	require.Empty(t, logged.String())

	for _, refusal := range refusals {
		store.Fail(1, refusal)
		_, err := locker.Lock(t.Context(), "job")
		require.ErrorIs(t, err, refusal)
		require.Contains(t, logged.String(), refusal.Error())
	}
}

func TestCampaignReportsRefusalThenLeads(t *testing.T) {
	for _, refusal := range refusals {
		synctest.Test(t, func(t *testing.T) {
			store, logged := locktest.New(t), captureLog(t)
			store.Fail(10, refusal)
			e := campaign(t, store)
			require.ErrorIs(t, e.IsLeader(t.Context()), refusal)
			require.Contains(t, logged.String(), refusal.Error())
			time.Sleep(time.Minute)
			require.NoError(t, e.IsLeader(t.Context()))
		})
	}
}
