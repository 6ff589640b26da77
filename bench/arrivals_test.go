package main

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRequestsArriveAtTheirRates(t *testing.T) {
	j := arrivalsJob{BusyRate: 150, Run: 10 * time.Minute}
	requests := j.requests()
	require.Equal(t, requests, j.requests(), "every library must get the same requests")
	share := j.Run.Seconds() / serviceProcesses
	require.InEpsilon(t, serviceRate*share, len(requests), 0.03)
	require.InEpsilon(t, 150*share, len(slices.DeleteFunc(requests, func(r request) bool { return !r.busy })), 0.03)
}

// A closed loop would hang here, since no request ends before all have begun.
func TestServeStartsRequestsWhileOthersWait(t *testing.T) {
	j := arrivalsJob{Start: time.Now(), Run: 200 * time.Millisecond}
	requests := j.requests()
	var begun sync.WaitGroup
	begun.Add(len(requests))
	latencies := j.serve(t.Context(), &session{acquire: func(context.Context, string) (releaser, error) {
		begun.Done()
		begun.Wait()
		return rueidisCancel(func() {}), nil
	}})
	require.Len(t, latencies, len(requests))
	require.Greater(t, latencies[0], requests[len(requests)-1].due-requests[0].due)
}

func TestLatencyCountsFromDueTime(t *testing.T) {
	locks := &session{acquire: func(ctx context.Context, _ string) (releaser, error) {
		return rueidisCancel(func() {}), ctx.Err()
	}}
	const late = serviceDeadline / 2
	require.Greater(t, handle(t.Context(), locks, "name", time.Now().Add(-late)), late)
	require.Equal(t, serviceDeadline, handle(t.Context(), locks, "name", time.Now().Add(-time.Hour)))
}

func TestHighestGoodRateStopsAtFirstBadTail(t *testing.T) {
	good, bad := goodTail-1, goodTail
	w := sweep{points: []sweepPoint{{0, 0, good}, {25, 0, good}, {50, 0, bad}, {75, 0, good}}}
	require.Equal(t, "25/s", w.highestGoodRate())
	require.Equal(t, "none", sweep{points: w.points[2:]}.highestGoodRate())
}

func TestSweepRepeatsOnlyFirstBadTail(t *testing.T) {
	var w sweep
	tails := []time.Duration{1, time.Second, 2, 3, 3 * goodTail, goodTail, 2 * goodTail, time.Second}
	for len(tails) > 0 {
		w.add(func() (p sweepPoint) {
			p.tail, tails = tails[0], tails[1:]
			return p
		})
	}
	require.Equal(t, []sweepPoint{{tail: 1}, {tail: 3}, {tail: 2 * goodTail}, {tail: time.Second}}, w.points)
}

func TestUndisturbedChoosesByStolenTimeAlone(t *testing.T) {
	for want, percents := range [][]time.Duration{{0}, {9, 1}, {9, 5, 2}} {
		synctest.Test(t, func(t *testing.T) {
			var stolen time.Duration
			run := -1
			require.Equal(t, want, undisturbed(func() time.Duration { return stolen }, func() int {
				run++
				stolen += percents[run] * time.Second / 100
				time.Sleep(time.Second)
				return run
			}))
		})
	}
}

func TestDelayedAddsHalfInEachDirection(t *testing.T) {
	s := &env{ctx: t.Context()}
	const roundTrip = 40 * time.Millisecond
	require.NoError(t, s.runScenario(func(s *env) {
		server := s.startNode()
		rdb := s.clientAt(s.delayed(server.url(), roundTrip), true)
		sub := rdb.Subscribe(s.ctx, "channel")
		defer sub.Close()
		must(sub.Receive(s.ctx))
		check(rdb.Ping(s.ctx).Err())

		start := time.Now()
		check(server.admin.Publish(s.ctx, "channel", "").Err())
		must(sub.ReceiveMessage(s.ctx))
		require.GreaterOrEqual(t, time.Since(start), roundTrip/2)
		start = time.Now()
		check(rdb.Ping(s.ctx).Err())
		require.GreaterOrEqual(t, time.Since(start), roundTrip)
	}))
}
