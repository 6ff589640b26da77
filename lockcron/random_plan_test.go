package lockcron_test

// This file draws the fleets of TestRandomFleets.
//
// Time is divided into rounds, which are also the fixed intervals of the interval jobs. A job is due at most once in a
// round, and the limits below make each run start in the round in which it was due. So the test can count by rounds.

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/go-co-op/gocron/v2"
)

const (
	rounds = 10

	// lastMarkLasts is how late a process may be for a job's last run, with some room for its queue.
	lastMarkLasts = 55 * time.Minute
)

// These are percentages of a round.
const (
	latestStart = 30  // of a process or an update, which decides when interval jobs are due
	maxLateness = 20  // of a process
	maxWork     = 20  // of all jobs together, except long ones
	quietFrom   = 80  // by then, every process has finished the round's runs, except those of long jobs
	longJob     = 110 // the length of a job that is still running when it is next due
)

// A fleetPlan describes a fleet, and what happens to it.
type fleetPlan struct {
	round     time.Duration
	latencies []time.Duration // of one Redis, or of the nodes of a Redlock
	limit     uint            // on concurrent jobs; zero for none
	limitMode gocron.LimitMode
	stops     bool // the jobs have WithStopAt
	jobs      []jobPlan
	steps     []step
}

type jobPlan struct {
	schedule  string // a key of the map that schedules returns
	length    time.Duration
	singleton gocron.LimitMode // zero for none
}

type action string

const (
	startProcess action = "start"
	stopProcess  action = "stop"
	updateJob    action = "update"
	runNow       action = "RunNow"
	runNowAgain  action = "RunNow for the same event"
)

type step struct {
	at           time.Duration
	action       action
	process, job int
	late         time.Duration // of a process that starts
}

func (s step) String() string {
	return fmt.Sprintf("\n%v: %s, process %d, job %d, late by %v", s.at, s.action, s.process, s.job, s.late)
}

// A scheduleFunc returns a definition and options at the moment when a job is added or updated.
type scheduleFunc func() (gocron.JobDefinition, []gocron.JobOption)

// schedules returns the schedules that are due at most once in each round from began on.
func schedules(began time.Time, round time.Duration) map[string]scheduleFunc {
	cron := map[time.Duration][2]string{
		10 * time.Second: {"*/10 * * * * *", "*/20 * * * * *"},
		time.Minute:      {"* * * * *", "*/2 * * * *"},
		time.Hour:        {"@hourly", "0 */3 * * *"},
		24 * time.Hour:   {"@midnight", "0 0 * * MON-FRI"},
	}[round]
	var times []time.Time
	for i := range time.Duration(rounds + 1) {
		times = append(times, began.Add((i+1)*round))
	}
	definitions := map[string]gocron.JobDefinition{
		"cron":          gocron.CronJob(cron[0], true),
		"sparse cron":   gocron.CronJob(cron[1], true),
		"list of times": gocron.OneTimeJob(gocron.OneTimeJobStartDateTimes(times...)),
		"interval":      gocron.DurationJob(round),
		"@every":        gocron.CronJob(fmt.Sprintln("@every", round), false),
		"random":        gocron.DurationRandomJob(round, round+round/500),
	}
	if midnight := gocron.NewAtTimes(gocron.NewAtTime(0, 0, 0)); round == 24*time.Hour {
		definitions["daily"] = gocron.DailyJob(1, midnight)
		definitions["weekly"] = gocron.WeeklyJob(1, gocron.NewWeekdays(time.Monday, time.Tuesday, time.Friday), midnight)
		definitions["monthly"] = gocron.MonthlyJob(1, gocron.NewDaysOfTheMonth(2, 3, 7, 10), midnight)
	}
	all := map[string]scheduleFunc{"even interval": func() (gocron.JobDefinition, []gocron.JobOption) {
		first := gocron.WithStartDateTimePast(time.Now().Truncate(round))
		return gocron.DurationJob(round), []gocron.JobOption{gocron.WithStartAt(first)}
	}}
	for name, def := range definitions {
		all[name] = func() (gocron.JobDefinition, []gocron.JobOption) { return def, nil }
	}
	return all
}

// A planner draws a fleetPlan.
type planner struct {
	fleetPlan
	rng     *rand.Rand
	running []int // the processes that have started and not stopped
	started int
}

func oneOf[T comparable](p *planner, choices ...T) T { return choices[p.rng.IntN(len(choices))] }

func (p *fleetPlan) percent(n int) time.Duration { return p.round * time.Duration(n) / 100 }

// upTo returns a positive time within limit. It is often like a round trip or a job's length, so that events meet.
func (p *planner) upTo(limit time.Duration) time.Duration {
	return time.Duration(1 + p.rng.Int64N(int64(oneOf(p, 3*time.Millisecond, min(limit, 10*time.Second), limit))))
}

func newFleetPlan(seed uint64) fleetPlan {
	p := &planner{rng: rand.New(rand.NewPCG(seed, 0))}
	p.round = oneOf(p, 10*time.Second, time.Minute, time.Hour, 24*time.Hour)
	for range oneOf(p, 1, 1, 1, 1, 3) {
		p.latencies = append(p.latencies, oneOf[time.Duration](p, 200, 500, 1000)*time.Microsecond)
	}
	p.limit = oneOf[uint](p, 0, 0, 0, 1, 1, 2)
	p.limitMode = oneOf[gocron.LimitMode](p, gocron.LimitModeWait, gocron.LimitModeWait, gocron.LimitModeReschedule)
	p.stops = oneOf(p, false, true)
	p.drawJobs()
	for range oneOf(p, 1, 2, 2, 3, 3, 4) {
		p.start(0)
	}
	// The last round has no steps, because gocron may have removed the jobs.
	for from := p.round; from < (rounds-1)*p.round; from += p.round {
		switch p.rng.IntN(4) {
		case 0:
			p.drawRestart(from)
		case 1:
			p.drawUpdate(from)
		case 2:
			p.drawRunNow(from)
		}
	}
	slices.SortStableFunc(p.steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	return p.fleetPlan
}

func (p *planner) drawJobs() {
	names, count := slices.Sorted(maps.Keys(schedules(time.Time{}, p.round))), oneOf(p, 1, 2, 4)
	for range count {
		job := jobPlan{schedule: oneOf(p, names...), length: p.upTo(min(p.percent(maxWork/count), 20*time.Second))}
		job.singleton = oneOf[gocron.LimitMode](p, 0, 0, gocron.LimitModeWait, gocron.LimitModeReschedule)
		queues := p.limit > 0 || job.singleton == gocron.LimitModeWait
		if !queues && p.round <= time.Minute && p.rng.IntN(3) == 0 { // hours of renewals would slow the test down
			job.length = p.percent(longJob)
		}
		p.jobs = append(p.jobs, job)
	}
}

// start adds a process in the round that begins at from, and returns when it starts.
func (p *planner) start(from time.Duration) time.Duration {
	s := step{at: from + p.upTo(p.percent(latestStart)), action: startProcess, process: p.started}
	s.late = oneOf[time.Duration](p, 0, 1, 1) * p.upTo(min(p.percent(maxLateness), lastMarkLasts))
	p.steps, p.running, p.started = append(p.steps, s), append(p.running, s.process), p.started+1
	return s.at
}

// drawRestart replaces some processes, each of which stops after its successor has started.
func (p *planner) drawRestart(from time.Duration) {
	for range 1 + p.rng.IntN(len(p.running)) {
		at := p.start(from) + p.upTo(p.percent(quietFrom-latestStart))
		p.steps, p.running = append(p.steps, step{at: at, action: stopProcess, process: p.running[0]}), p.running[1:]
	}
}

// drawUpdate replaces a job with an equal one, in some processes.
func (p *planner) drawUpdate(from time.Duration) {
	job := p.rng.IntN(len(p.jobs))
	for _, process := range p.running[p.rng.IntN(len(p.running)):] {
		at := from + p.upTo(p.percent(latestStart))
		p.steps = append(p.steps, step{at: at, action: updateJob, process: process, job: job})
	}
}

// drawRunNow calls RunNow in one process, or in several within one second.
func (p *planner) drawRunNow(from time.Duration) {
	s := step{at: from + p.percent(quietFrom), action: runNow, job: p.rng.IntN(len(p.jobs))}
	if p.jobs[s.job].length < 5*time.Millisecond {
		s.at = from + p.round - 90*time.Millisecond
	}
	for _, s.process = range p.running[p.rng.IntN(len(p.running)):] {
		p.steps = append(p.steps, s)
		s.action, s.at = runNowAgain, s.at+oneOf(p, 0, 15*time.Millisecond)
	}
}
