package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// The service that the arrivals scenario imitates.
const (
	serviceProcesses = 8
	serviceRate      = 600 // requests per second, for all processes and names
	serviceWork      = 2 * time.Millisecond
	serviceDeadline  = time.Second
	serviceRoundTrip = 3 * time.Millisecond
)

// request is a call of the service that needs a lock.
type request struct {
	due  time.Duration // from the start of the run
	busy bool          // it locks the busy name, and not a name of its own
}

// arrivalsJob makes a child serve its share of the requests.
type arrivalsJob struct {
	Peer, BusyName string
	BusyRate       int    // requests per second for BusyName, in all processes
	Seed           uint64 // with the rates, it determines the requests
	Start          time.Time
	WarmUp, Run    time.Duration // only the requests after WarmUp are reported
}

// requests returns a Poisson process of requests, in the order of their due times.
func (j *arrivalsJob) requests() (all []request) {
	random := rand.New(rand.NewPCG(j.Seed, uint64(j.BusyRate)))
	const meanGap = float64(time.Second) * serviceProcesses / serviceRate
	for due := time.Duration(0); ; {
		due += time.Duration(random.ExpFloat64() * meanGap)
		if due >= j.WarmUp+j.Run {
			return all
		}
		all = append(all, request{due, random.IntN(serviceRate) < j.BusyRate})
	}
}

func (j *arrivalsJob) run(s *env) []time.Duration {
	// Let releases in the background finish, or the other processes would wait for an
	// expiry. Closing the session would do that too, but can stall on a saturated peer.
	defer time.Sleep(100 * time.Millisecond)
	return j.serve(s.ctx, peerOf(j.Peer).open(s.url, false))
}

// serve starts each request when it is due, whether or not the earlier ones have ended.
// It returns their latencies, counted from the due time and capped at the deadline.
func (j *arrivalsJob) serve(ctx context.Context, locks *session) []time.Duration {
	clock := newAlarm()
	defer clock.Close()
	requests, warmUps := j.requests(), 0
	latencies := make([]time.Duration, len(requests))
	var wg sync.WaitGroup
	for i, r := range requests {
		name, due := j.BusyName, j.Start.Add(r.due)
		if !r.busy {
			name = newName()
		}
		if r.due < j.WarmUp {
			warmUps++
		}
		clock.sleepUntil(due)
		wg.Go(func() { latencies[i] = handle(ctx, locks, name, due) })
	}
	wg.Wait()
	return latencies[warmUps:]
}

// handle serves one request. If it fails, its latency is the whole deadline.
func handle(ctx context.Context, locks *session, name string, due time.Time) time.Duration {
	limited, cancel := context.WithDeadline(ctx, due.Add(serviceDeadline))
	defer cancel()
	clock := newAlarm()
	defer clock.Close()
	lk, err := locks.acquire(limited, name)
	if err != nil {
		return serviceDeadline
	}
	clock.sleepUntil(time.Now().Add(serviceWork))
	if lk.Release(ctx) != nil { // without the deadline, or an expired request would leak its lock
		return serviceDeadline
	}
	return min(time.Since(due), serviceDeadline)
}
