package lockcron

// gocron does not tell a locker for which time a run was scheduled. But it prunes the past from Job.NextRuns
// only after Lock has returned, so until then the list begins with the times that are due. gocron does not
// document that. TestGocronListsDueTimesDuringLock pins it, and a run without a time uses the current second.

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"
)

const (
	// earlyTimer is how long before the scheduled time a timer may fire.
	earlyTimer = 100 * time.Millisecond

	// runNowLag is how long gocron may take to call Lock after RunNow, unless it queues or drops the run.
	runNowLag = time.Second

	// maxPending limits the runs that a timetable reads and keeps. gocron's queues are as long.
	maxPending = 1000
)

// A run is what a call of Lock is for.
type run struct {
	kind runKind
	due  time.Time
	next time.Time // when the job is due after that; zero if it never is, and for a run by hand
}

type runKind int

const (
	scheduled runKind = iota
	byHand            // by Job.RunNow
	untimed           // gocron has given no time, so due and next are the time of the call
)

func (r run) nextMayBeDue() bool {
	return r.kind != scheduled || !r.next.IsZero() && time.Until(r.next) <= earlyTimer
}

// A timetable has the runs of a job that are due, and that no call of Lock has taken yet. gocron drops some
// runs without a call, and queues others. So a call takes the newest run, which is right in the first case,
// and leaves the older ones for the calls that follow in the second.
type timetable struct {
	job atomic.Pointer[gocron.Job] // the latest with its ID

	mu      sync.Mutex // never held during a call of gocron, whose callbacks may call RunNow
	pending []run      // oldest first
	latest  time.Time  // the latest scheduled time that has become due
	next    time.Time  // the one after it, or zero

	// The wall clock and the monotonic clock, as of the last read.
	wall, monotonic time.Time
}

func newTimetable() *timetable {
	now := time.Now()
	return &timetable{wall: now.Round(0), monotonic: now}
}

// take removes the newest run, and returns it. But after a recent RunNow, it passes over the times that are not
// quite due. Otherwise the run by hand would be left for their tick, at which another process may hold the lock.
func (t *timetable) take() run {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) == 0 {
		now := time.Now().Add(earlyTimer)
		return run{untimed, now, now}
	}
	next, now := len(t.pending)-1, time.Now()
	early := slices.IndexFunc(t.pending, func(r run) bool { return r.due.After(now) })
	if early > 0 && t.pending[early-1].kind == byHand && now.Sub(t.pending[early-1].due) <= runNowLag {
		next = early - 1
	}
	r := t.pending[next]
	t.pending = slices.Delete(t.pending, next, next+1)
	return r
}

// dropOldest stands in for take in a call that runs nothing. It leaves the newest run for a concurrent call.
func (t *timetable) dropOldest() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) > 1 {
		t.pending = t.pending[1:]
	}
}

func (t *timetable) remove(r run) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pending = slices.DeleteFunc(t.pending, func(other run) bool { return other == r })
}

func (t *timetable) add(r run) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(r)
}

func (t *timetable) addLocked(r run) {
	i, _ := slices.BinarySearchFunc(t.pending, r, func(a, b run) int { return a.due.Compare(b.due) })
	t.pending = slices.Insert(t.pending, i, r)
	t.pending = t.pending[max(len(t.pending)-maxPending, 0):]
}

// read adds the times of job that have become due. It fails only if ctx ends.
func (t *timetable) read(ctx context.Context, job gocron.Job) error {
	return t.readAsOf(ctx, job, t.now())
}

func (t *timetable) readAsOf(ctx context.Context, job gocron.Job, now time.Time) error {
	reply := make(chan []time.Time, 1)
	go func() { reply <- timesThrough(ctx, job, now) }() // a scheduler that is stopping does not reply
	select {
	case times := <-reply:
		t.merge(times, now)
	case <-ctx.Done():
	}
	return ctx.Err()
}

// now returns the latest time for which a timer can have fired. Timers follow the
// monotonic clock, so they fire early after the wall clock has been set back.
func (t *timetable) now() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	byTimer := t.wall.Add(now.Sub(t.monotonic))
	t.wall, t.monotonic = now.Round(0), now
	return slices.MaxFunc([]time.Time{t.wall, byTimer}, time.Time.Compare).Add(earlyTimer)
}

// merge adds those of gocron's times that are due by now, unless it has seen them before.
func (t *timetable) merge(times []time.Time, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew := func(due time.Time) bool { return due.After(t.latest) && !due.After(now) }
	if isNew(t.next) && !slices.ContainsFunc(times, isNew) { // gocron has pruned it unread, or updated the job
		times = slices.Insert(times, 0, t.next)
	}
	times = append(times, time.Time{}) // the next time of a run that is the last
	for i, due := range times {
		if isNew(due) {
			t.addLocked(run{scheduled, due, times[i+1]})
			t.latest = due
		} else if due.IsZero() || due.After(t.latest) {
			t.next = due
			return
		}
	}
}

// timesThrough returns the scheduled times of job, at least up to the first one after now.
func timesThrough(ctx context.Context, job gocron.Job, now time.Time) []time.Time {
	for n := 2; ctx.Err() == nil; {
		switch times, err := job.NextRuns(n); {
		case errors.Is(err, gocron.ErrSchedulerBusy): // it has waited for a second
		case len(times) < n || times[n-1].After(now) || n > maxPending:
			return times
		default:
			n *= 2
		}
	}
	return nil
}
