package worker

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
)

const (
	// Short limits range from a round trip on an idle machine to a few holds on a busy one.
	minShortLimit = time.Millisecond
	maxShortLimit = time.Second

	// Calls with short limits come in bursts, so that they meet in the local queue
	// without flooding the history.
	burstInterval = 400 * time.Millisecond
)

// inBursts returns workloads like d on another name, or none if that is empty: the
// given number of hurried goroutines, and a patient one that may inherit their tries.
func (w *worker) inBursts(d workload, name string, goroutines int) []workload {
	if name == "" {
		return nil
	}
	d.bursts, d.goroutines, d.names = true, 1, []string{name}
	hurried := d
	hurried.hurried, hurried.goroutines = true, goroutines
	if w.Claims {
		return []workload{d, hurried, hurried.asClaims(1)}
	}
	return []workload{d, hurried}
}

// awaitBurst waits for the worker's next burst, if d calls in bursts.
func (w *worker) awaitBurst(d workload) {
	if d.bursts {
		time.Sleep(burstInterval - time.Since(w.started)%burstInterval)
	}
}

// limitWait draws a limit for a call and records it there. It returns the Locker and the
// context that apply the limit. A call that is repeated keeps its first deadline.
func (w *worker) limitWait(
	ctx context.Context, rng *rand.Rand, d workload, call *history.Event,
) (*lock.Locker, context.Context, context.CancelFunc) {
	limit := history.ByDeadline
	if w.MixedLimits || d.hurried {
		limit = oneOf(rng, history.Limits...)
	}
	call.Patience = 1 + time.Duration(rng.Int64N(int64(4*d.ttl)))
	if d.hurried { // every order of magnitude is equally likely
		scale := math.Pow(float64(maxShortLimit)/float64(minShortLimit), rng.Float64())
		call.Short, call.Patience = limit, time.Duration(scale*float64(minShortLimit))
	}
	switch limit {
	case history.ByMaxWait:
		return d.locker.With(lock.WithMaxWait(call.Patience)), ctx, func() {}
	case history.ByCancellation:
		waiting, cancel := context.WithCancel(ctx)
		timer := time.AfterFunc(call.Patience, cancel)
		return d.locker, waiting, func() {
			timer.Stop()
			cancel()
		}
	default:
		call.Due = cmp.Or(call.Due, history.Now()+call.Patience)
		waiting, cancel := context.WithTimeout(ctx, call.Patience)
		if d.hurried && rng.IntN(2) == 0 { // a second limit, which may end while the call is late
			maxWait := time.Duration((0.5 + 0.7*rng.Float64()) * float64(call.Patience))
			call.Patience = min(call.Patience, maxWait)
			return d.locker.With(lock.WithMaxWait(maxWait)), waiting, cancel
		}
		return d.locker, waiting, cancel
	}
}
