package lockcron

import (
	"errors"
	"maps"
	"sync"
	"time"
	"weak"

	"github.com/lock/lock"
)

const (
	// heartbeat is how often a timer records that the process is running.
	heartbeat = 250 * time.Millisecond

	// minDelay is the shortest delay that is recorded. After a shorter one, a run is still in its second.
	minDelay = 750 * time.Millisecond

	// delayLifetime is for how many seconds after a delay a scheduler may still be starting the delayed runs.
	delayLifetime = 10
)

// delays records when this process was held up, by a stall or by Redis. All adapters share one
// record, because a scheduler with a limit on concurrent jobs passes one job's delay on to the others.
type delays struct {
	virtual  bool // the clock is that of a testing/synctest bubble, which never stalls
	watching sync.Once

	mu       sync.Mutex
	lastBeat time.Time       // zero until watchStalls
	calls    int             // that are waiting for Redis
	silent   time.Time       // since when calls have been waiting, and none has succeeded
	starts   map[int64]int64 // from each second in which delays ended to the second in which the first began
}

// records has no strong references, so that the heartbeat ends once all adapters are garbage.
var records = struct {
	sync.Mutex
	byClock map[weak.Pointer[lock.Locker]]weak.Pointer[delays]
}{byClock: map[weak.Pointer[lock.Locker]]weak.Pointer[delays]{}}

// delaysOf returns the record of the process. Each bubble has its own clock, so there a Locker
// and its variants stand for a process. Only a bubble's clock has no monotonic reading.
func delaysOf(l *lock.Locker) *delays {
	var clock weak.Pointer[lock.Locker]
	now := time.Now()
	virtual := now == now.Round(0)
	if virtual {
		clock = weak.Make(l.Base())
	}
	records.Lock()
	defer records.Unlock()
	d := records.byClock[clock].Value()
	if d == nil {
		maps.DeleteFunc(records.byClock, func(_ weak.Pointer[lock.Locker], d weak.Pointer[delays]) bool {
			return d.Value() == nil
		})
		d = &delays{virtual: virtual, starts: map[int64]int64{}}
		records.byClock[clock] = weak.Make(d)
	}
	return d
}

// watchStalls starts the heartbeat, unless it is running or of no use.
func (d *delays) watchStalls() {
	if !d.virtual {
		d.watching.Do(func() { beat(weak.Make(d)) })
	}
}

func beat(record weak.Pointer[delays]) {
	if d := record.Value(); d != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.noteLocked(d.lastBeat)
		d.lastBeat = time.Now().Round(0) // the monotonic clock misses a system suspend
		time.AfterFunc(heartbeat, func() { beat(record) })
	}
}

// call calls f, which waits for Redis. A time in which no such call succeeds is a delay.
// A slow call alone is not, because it may only be waiting behind the process's other jobs.
func (d *delays) call(f func() error) error {
	d.mu.Lock()
	if d.calls++; d.calls == 1 {
		d.silent = time.Now()
	}
	d.mu.Unlock()

	err := f()

	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls--
	d.noteLocked(d.silent)
	if err == nil || errors.Is(err, lock.ErrHeld) {
		d.silent = time.Now()
	}
	return err
}

// note records the time from began until now as a delay, if it is long enough.
func (d *delays) note(began time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.noteLocked(began)
}

func (d *delays) noteLocked(began time.Time) {
	if began.IsZero() || time.Since(began) < minDelay {
		return
	}
	first, now := dueSecond(began), dueSecond(time.Now())
	for end, start := range d.starts {
		switch {
		case end >= dueSecond(began)-1: // one outage holds up several calls in a row
			first = min(first, start)
		case now-end > maxLookBack:
			delete(d.starts, end)
		}
	}
	d.starts[now] = first
}

// since returns the first second, from earliest on, that is part of a recent delay, if there is one.
func (d *delays) since(earliest int64) (first int64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.noteLocked(d.lastBeat) // after a stall, a job can get here before the heartbeat
	now := dueSecond(time.Now())
	for end, start := range d.starts {
		if end >= earliest && now-end < delayLifetime && (!ok || start < first) {
			first, ok = start, true
		}
	}
	return max(first, earliest), ok
}
