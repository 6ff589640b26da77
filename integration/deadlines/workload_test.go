package deadlines

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// A kind is a kind of lock, with its options.
type kind string

const (
	basic      kind = "basic"
	strict     kind = "strict"
	noHandoffs kind = "no handoffs"
	lingering  kind = "lingering"
	quorum     kind = "Redlock"
	twoPermits kind = "semaphore"
	readWrite  kind = "read-write"
)

// A call is the method that a class uses. Only the deadlines of do and doAll cover the work.
type call string

const (
	do         call = "Do"
	doAll      call = "DoAll"
	acquire    call = "Acquire"
	acquireAll call = "AcquireAll"
	claim      call = "Claim"
)

// A disturbance is what goes wrong in the middle of a run.
type disturbance string

const (
	none  disturbance = ""
	hang  disturbance = "the first class hangs until its deadline"
	slow  disturbance = "all work takes three times as long"
	crash disturbance = "a crashed holder has the name"
)

// A class is a number of workers that each repeat one call on the same name.
type class struct {
	call        call
	reads       bool // on a read-write lock
	workers     int
	firstLocker int
	spread      bool // each worker uses the next Locker

	work, pause time.Duration
	variation   float64 // the share by which work and pause may be shorter

	slack    float64       // see minSlack; zero for a class without deadlines
	deadline time.Duration // or zero
}

// A workload is what runs on one name.
type workload struct {
	seed      uint64
	kind      kind
	roundTrip time.Duration
	classes   []class

	ignoreDeadlines bool

	disturbance disturbance
	lasts       time.Duration // if zero, one call hangs
}

// Beyond maxWorkers, each further class has one worker. The cost of a run grows with their square.
const maxWorkers = 6

// newWorkload favors tight deadlines and regular work, which leave no room for a wrong order.
func newWorkload(seed uint64) workload {
	r := rand.New(rand.NewPCG(seed, 0))
	w := workload{
		seed:        seed,
		kind:        pick(r, basic, basic, basic, strict, noHandoffs, lingering, quorum, twoPermits, readWrite),
		roundTrip:   pick(r, ms/4, ms, 3*ms),
		disturbance: pick(r, hang, hang, slow, crash),
	}
	var lockers, workers int
	for i := range 1 + r.IntN(3) {
		c := class{
			call:      pick(r, do, do, do, do, doAll, acquire, acquire, acquireAll, claim),
			reads:     w.kind == readWrite && r.IntN(3) == 0,
			workers:   min(pick(r, 1, 1, 2, 3, 3, 5), max(maxWorkers-workers, 1)),
			spread:    r.IntN(2) == 0,
			work:      between(r, 100*ms, 400*ms),
			pause:     pick(r, 0, 0, 0, between(r, 0, 500*ms)),
			variation: pick(r, 0, 0, 0, 0.1, 0.8),
			slack:     pick(r, minSlack, minSlack, minSlack, 1.5),
		}
		if r.IntN(2) == 0 {
			c.firstLocker = lockers // otherwise it shares Lockers with the earlier classes
		}
		if i > 0 && r.IntN(3) == 0 {
			c.slack = 0
		}
		w.classes = append(w.classes, c)
		lockers, workers = max(lockers, c.lockerOf(c.workers-1)+1), workers+c.workers
	}
	if len(w.classes) > 1 && r.IntN(2) == 0 { // quick requests between slow ones
		c := &w.classes[r.IntN(2)]
		c.work, c.pause = between(r, ms, 20*ms), max(c.pause, 200*ms)
	}
	if r.IntN(3) == 0 {
		w.expose(r)
	}
	if w.disturbance != hang || r.IntN(2) == 0 {
		w.lasts = between(r, 2*time.Second, 10*time.Second)
	}
	return w
}

// expose makes the first class the kind that suffers most from a wrong estimate of its
// holds: it hangs, has no time to spare, and shares its Lockers with no other class.
func (w *workload) expose(r *rand.Rand) {
	c := &w.classes[0]
	c.call, c.slack, c.variation, w.disturbance = pick(r, do, do, doAll), minSlack, 0, hang
	if len(w.classes) == 1 {
		c.workers, c.pause = pick(r, 3, 4), 0
		return
	}
	c.workers, c.work = 1, pick(r, c.work, between(r, ms, 20*ms))
	rivals := &w.classes[1] // these keep the wait queue long
	rivals.workers, rivals.firstLocker, rivals.spread = pick(r, 3, 4, 5), 1, true
	rivals.work, rivals.pause, rivals.reads = max(rivals.work, 100*ms), 0, false
	w.classes = w.classes[:2]
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func between(r *rand.Rand, low, high time.Duration) time.Duration {
	return (low + time.Duration(r.Int64N(int64(high-low)))).Round(ms)
}

func (c *class) lockerOf(worker int) int {
	if c.spread {
		return c.firstLocker + worker
	}
	return c.firstLocker
}

// round returns about how long it takes until every worker has made a call.
func (w *workload) round() time.Duration {
	var work, pause time.Duration
	for _, c := range w.classes {
		work, pause = work+time.Duration(c.workers)*c.work, max(pause, c.pause)
	}
	return work + pause
}

func (w *workload) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, round trips of %v; %s for %v", w.kind, w.roundTrip, w.disturbance, w.lasts)
	for i, c := range w.classes {
		fmt.Fprintf(&b, "\nclass %d: %d × %s (reads: %v) on Lockers %d to %d, ",
			i, c.workers, c.call, c.reads, c.firstLocker, c.lockerOf(c.workers-1))
		fmt.Fprintf(&b, "work %v, pause %v, variation %v, deadline %v (slack %v)",
			c.work, c.pause, c.variation, c.deadline, c.slack)
	}
	return b.String()
}
