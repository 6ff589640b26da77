package lockcron

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

// A secondlyJob is due every second from first on. Its scheduler does not reply until busyUntil.
type secondlyJob struct {
	gocron.Job
	first, busyUntil time.Time
}

func (j secondlyJob) NextRuns(n int) (times []time.Time, _ error) {
	if time.Now().Before(j.busyUntil) {
		time.Sleep(time.Second)
		return nil, gocron.ErrSchedulerBusy
	}
	for i := range time.Duration(n) {
		times = append(times, j.first.Add(i*time.Second))
	}
	return times, nil
}

func TestTimerMayFireSlightlyEarly(t *testing.T) {
	const ms = time.Millisecond
	for early, want := range map[time.Duration]runKind{100 * ms: scheduled, 101 * ms: untimed} {
		synctest.Test(t, func(t *testing.T) {
			times := newTimetable()
			require.NoError(t, times.read(t.Context(), secondlyJob{first: time.Now().Add(early)}))
			require.Equal(t, want, times.take().kind, early)
		})
	}
}

// Two scheduled times are almost due. If RunNow was called long ago, gocron has probably dropped that call.
func TestOnlyRecentRunNowGoesBeforeEarlyTimer(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		age, early time.Duration
		want       runKind
	}{{0, ms, byHand}, {1000 * ms, ms, byHand}, {1001 * ms, ms, scheduled}, {ms, 0, scheduled}} {
		synctest.Test(t, func(t *testing.T) {
			times, now := newTimetable(), time.Now()
			times.add(run{kind: byHand, due: now.Add(-c.age)})
			times.merge([]time.Time{now.Add(c.early), now.Add(50 * ms)}, times.now())
			require.Equal(t, c.want, times.take().kind, c)
			require.Len(t, times.pending, 2)
		})
	}
}

// The timer fires after 10 s, when the wall clock has advanced by only 5 s.
func TestRunKeepsItsTimeAfterClockIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		times, due := newTimetable(), time.Now().Add(5*time.Second)
		times.wall, times.monotonic = times.wall.Add(-5*time.Second), times.monotonic.Add(-10*time.Second)
		require.NoError(t, times.read(t.Context(), secondlyJob{first: due}))
		require.Equal(t, run{scheduled, due, due.Add(time.Second)}, times.take())
		require.Empty(t, times.pending)
	})
}

func TestReadWaitsForBusyScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		times, due := newTimetable(), time.Now()
		require.NoError(t, times.read(t.Context(), secondlyJob{first: due, busyUntil: due.Add(time.Minute)}))
		require.Equal(t, run{scheduled, due, due.Add(time.Second)}, times.take())
	})
}

func TestReadEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		err := newTimetable().read(ctx, secondlyJob{first: began, busyUntil: began.Add(time.Hour)})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 2500*time.Millisecond, time.Since(began))
		time.Sleep(time.Second) // synctest fails if the call is still being repeated then
	})
}

func TestTimetableKeepsNewestThousandRuns(t *testing.T) {
	for _, due := range []int{1000, 1001} {
		synctest.Test(t, func(t *testing.T) {
			times, now := newTimetable(), time.Now()
			require.NoError(t, times.read(t.Context(), secondlyJob{first: now.Add(time.Duration(1-due) * time.Second)}))
			for i := range time.Duration(1000) {
				require.Equal(t, now.Add(-i*time.Second), times.take().due)
			}
			require.Equal(t, untimed, times.take().kind)
		})
	}
}

func TestCallThatRunsNothingLeavesNewestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		times := newTimetable()
		times.dropOldest()
		require.NoError(t, times.read(t.Context(), secondlyJob{first: time.Now().Add(-time.Second)}))
		times.dropOldest()
		times.dropOldest()
		require.Equal(t, time.Now(), times.take().due)
		require.Empty(t, times.pending)
	})
}
