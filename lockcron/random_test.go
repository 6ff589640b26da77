package lockcron_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed of TestRandomFleets")
	seeds     = flag.Uint64("seeds", 100, "how many seeds it runs")
)

// TestRandomFleets runs random fleets on a healthy store. No runs of a job may overlap, and in each round, a fleet
// must run each job as often as one plain gocron scheduler does. check has the exceptions.
//
// A seed decides the plan. Random intervals, jitter and the order of simultaneous
// events differ between runs, so repeat a seed to reproduce a failure:
//
//	go -C lockcron test -run RandomFleets -seed 17 -seeds 1 -count 20
func TestRandomFleets(t *testing.T) {
	var due, lost int
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		p, onStore := newFleetPlan(seed), onRedis
		if len(p.latencies) > 1 {
			onStore = onRedlock
		}
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			onStore(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				f := &randomFleet{fleetPlan: p, world: w, records: make([]jobRecord, len(p.jobs))}
				f.run()
				d, l := f.check(logged.String())
				if due, lost = due+d, lost+l; t.Failed() {
					t.Logf("seed %d: %+v\n%s", seed, f.describe(), logged)
				}
			})
		})
	}
	t.Logf("%d runs were due, and %d were skipped for an accepted reason", due, lost)
}

// A randomFleet carries out a fleetPlan.
type randomFleet struct {
	fleetPlan
	*world
	records []jobRecord // by job; guarded by the world's mutex
}

type jobRecord struct {
	running           bool
	scheduled, byHand [rounds]roundRecord // before and after quietFrom
}

// A roundRecord has what has happened to one job in a part of one round.
type roundRecord struct {
	want, got int // the runs of the plain scheduler, and of the fleet
	refused   int // the calls of Lock that returned ErrHeld
	canceled  int // those that a shutdown or an update ended
	disturbed int // the shutdowns and updates
}

// record calls update with the records of a job and its current round.
func (f *randomFleet) record(job int, update func(*jobRecord, *roundRecord)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	j, now := &f.records[job], time.Since(f.began)
	round := min(now/f.round, rounds-1) // a long job can end later
	if now%f.round < f.percent(quietFrom) {
		update(j, &j.scheduled[round])
	} else {
		update(j, &j.byHand[round])
	}
}

// define returns the arguments with which a process adds or updates a job.
func (f *randomFleet) define(job int) (gocron.JobDefinition, gocron.Task, []gocron.JobOption) {
	def, opts := schedules(f.began, f.round)[f.jobs[job].schedule]()
	if mode := f.jobs[job].singleton; mode != 0 {
		opts = append(opts, gocron.WithSingletonMode(mode))
	}
	if f.stops {
		opts = append(opts, gocron.WithStopAt(gocron.WithStopDateTime(f.began.Add(rounds*f.round))))
	}
	task := gocron.NewTask(func() {
		f.record(job, func(j *jobRecord, r *roundRecord) {
			assert.False(f.t, j.running, "job %d overlaps at %v", job, time.Since(f.began))
			j.running = true
			r.got++
		})
		time.Sleep(f.jobs[job].length)
		f.record(job, func(j *jobRecord, _ *roundRecord) { j.running = false })
	})
	skipped := gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) {
		f.record(job, func(_ *jobRecord, r *roundRecord) {
			if errors.Is(err, lock.ErrHeld) {
				r.refused++
			} else if assert.ErrorIs(f.t, err, context.Canceled) {
				r.canceled++
			}
		})
	})
	return def, task, append(opts, gocron.WithName(fmt.Sprint(job)), gocron.WithEventListeners(skipped))
}

// A member is a scheduler with its jobs.
type member struct {
	gocron.Scheduler
	jobs []gocron.Job
}

// startPlain starts a scheduler without locks or limits, whose jobs take no time.
func (f *randomFleet) startPlain() member {
	s, err := gocron.NewScheduler(gocron.WithLocation(time.UTC))
	require.NoError(f.t, err)
	m := member{Scheduler: s}
	for job, plan := range f.jobs {
		def, opts := schedules(f.began, f.round)[plan.schedule]()
		count := func() { f.record(job, func(_ *jobRecord, r *roundRecord) { r.want++ }) }
		added, err := s.NewJob(def, gocron.NewTask(count), opts...)
		require.NoError(f.t, err)
		m.jobs = append(m.jobs, added)
	}
	s.Start()
	return m
}

func (f *randomFleet) startProcess(late time.Duration) member {
	opts := []gocron.SchedulerOption{lateBy(late)}
	if f.limit > 0 {
		opts = append(opts, gocron.WithLimitConcurrentJobs(f.limit, f.limitMode))
	}
	m := member{Scheduler: f.process(opts...)}
	for job := range f.jobs {
		def, task, opts := f.define(job)
		added, err := m.NewJob(def, task, opts...)
		require.NoError(f.t, err)
		m.jobs = append(m.jobs, added)
	}
	return m
}

func (f *randomFleet) run() {
	for i, server := range f.servers {
		server.proxy.Latency(f.latencies[i])
	}
	time.Sleep(time.Nanosecond) // so that no schedule is due in the first round
	plain, processes := f.startPlain(), map[int]member{}
	disturb := func(_ *jobRecord, r *roundRecord) { r.disturbed++ }
	var shutdowns sync.WaitGroup
	shutDown := func(m member) { shutdowns.Go(func() { assert.NoError(f.t, m.Shutdown()) }) }
	for _, s := range f.steps {
		f.sleepUntil(s.at)
		switch m := processes[s.process]; s.action {
		case startProcess:
			processes[s.process] = f.startProcess(s.late)
		case stopProcess:
			for job := range f.jobs {
				f.record(job, disturb)
			}
			shutDown(m)
			delete(processes, s.process)
		case updateJob:
			f.record(s.job, disturb)
			def, task, opts := f.define(s.job)
			_, err := m.Update(m.jobs[s.job].ID(), def, task, opts...)
			assert.NoError(f.t, err)
		case runNow:
			assert.NoError(f.t, plain.jobs[s.job].RunNow())
			fallthrough
		case runNowAgain:
			assert.NoError(f.t, m.jobs[s.job].RunNow())
		}
	}
	f.sleepUntil(rounds*f.round - time.Millisecond)
	shutDown(plain)
	for _, m := range processes {
		shutDown(m)
	}
	shutdowns.Wait()
}

// check returns how many runs were due, and how many of those were lost.
func (f *randomFleet) check(logged string) (due, lost int) {
	canceled := 0
	compare := func(r roundRecord, mayLose bool, what string) {
		assert.LessOrEqual(f.t, r.got, r.want, "%s is repeated", what)
		assert.True(f.t, r.got >= r.want || mayLose, "%s is lost", what)
		assert.LessOrEqual(f.t, r.canceled, r.disturbed, "%s is canceled without a reason", what)
		due, lost, canceled = due+r.want, lost+r.want-r.got, canceled+r.canceled
	}
	for job, j := range f.records {
		assert.Zero(f.t, j.scheduled[0].got+j.byHand[0].got, "job %d runs before it is due", job)
		for round := 1; round < rounds; round++ {
			// A long job can still be running if either of its last two chances to run was taken.
			long := f.jobs[job].length > f.round
			busyAtTick := long && j.scheduled[round-1].got+j.byHand[round-1].got > 0
			busyAtRunNow := long && j.byHand[round-1].got+j.scheduled[round].got > 0
			where := fmt.Sprintf(" of job %d in round %d", job, round)
			compare(j.scheduled[round], busyAtTick || f.mayLose(j.scheduled[:round+1]), "the tick"+where)
			compare(j.byHand[round], busyAtRunNow, "RunNow"+where)
		}
	}
	assert.Equal(f.t, canceled, strings.Count(logged, "skipping a scheduled run"))
	assert.Equal(f.t, canceled, strings.Count(logged, "\n"), "nothing else is logged")
	return due, lost
}

// mayLose reports whether the fleet has an accepted reason to miss the last of a job's ticks.
func (f *randomFleet) mayLose(ticks []roundRecord) bool {
	switch r := ticks[len(ticks)-1]; {
	case r.canceled > 0:
		return true // a shutdown or an update came while a process was acquiring the lock
	case r.refused > 0:
		return false
	case r.disturbed > 0, f.limitMode == gocron.LimitModeReschedule && 0 < f.limit && int(f.limit) < len(f.jobs):
		return true // gocron has dropped the run in every process, without asking for the lock
	}
	for _, before := range slices.Backward(ticks[:len(ticks)-1]) {
		if before.want > 0 {
			return before.disturbed > 0 // after an update that comes during Lock, gocron also skips the next run
		}
	}
	return false
}

func (f *randomFleet) describe() string {
	p := f.fleetPlan
	text := fmt.Sprintf("rounds of %v, latencies %v, limit %d in mode %d, stops %v",
		p.round, p.latencies, p.limit, p.limitMode, p.stops)
	for i, job := range p.jobs {
		text += fmt.Sprintf("\njob %d: %s, length %v, singleton mode %d\nticks: %+v\nRunNow: %+v",
			i, job.schedule, job.length, job.singleton, f.records[i].scheduled, f.records[i].byHand)
	}
	return text + fmt.Sprint(p.steps)
}
