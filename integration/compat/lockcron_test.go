package compat

import (
	"crypto/rand"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// buildScheduler builds testdata/scheduler with the lockcron and the library in root. All
// other dependencies have the versions of this checkout.
func buildScheduler(t *testing.T, root string) version {
	t.Helper()
	temp := t.TempDir()
	run(t, filepath.Join(repoRoot, "lockcron"), "cp", "go.mod", "go.sum", temp)
	program, source := filepath.Join(temp, "scheduler"), testenv.Must(filepath.Abs("testdata/scheduler"))
	run(t, filepath.Join(root, "lockcron"), "go", "build", "-mod=mod", "-modfile="+filepath.Join(temp, "go.mod"),
		"-ldflags=-s", "-o", program, filepath.Join(source, "main.go"))
	return version{program: program}
}

func TestSchedulersShareJobsWithRelease(t *testing.T) {
	old, this := buildScheduler(t, lastRelease(t)), buildScheduler(t, repoRoot)
	for name, scenario := range map[string]func(t *testing.T, a, b version){
		"RunningJob": runningJob, "Campaign": campaign,
		"NoMinHold": sharedRun(0), "MinHold": sharedRun(ttl),
	} {
		for order, v := range map[string][2]version{"OldToNew": {old, this}, "NewToOld": {this, old}} {
			t.Run(name+"/"+order, func(t *testing.T) {
				t.Parallel()
				server := redistest.Start(t, redistest.Redis7)
				scenario(t, v[0].on(server), v[1].on(server))
			})
		}
	}
}

// A tick has a scheduler run a cron job once. See testdata/scheduler.
type tick struct {
	Op, Job string
	Due     time.Time
	Late    time.Duration
	Endless bool
}

// round has two processes schedule a job, the second for gap later than the first, and reports which of them ran
// it. The result depends on their order, so a round that a busy machine delays is repeated.
func round(t *testing.T, first, second *process, a, b tick, gap time.Duration) (ran [2]bool) {
	t.Helper()
	await(t, "a round that is on time", func() bool {
		a.Op, a.Job, a.Due = "Tick", rand.Text(), time.Now().Add(1500*time.Millisecond).Truncate(time.Second)
		b.Op, b.Job, b.Due = a.Op, a.Job, a.Due.Add(gap)
		require.NoError(t, first.in.Encode(a))
		require.NoError(t, second.in.Encode(b))
		var replies [2]struct {
			Err string
			Ran bool
			At  time.Time
		}
		for i, p := range []*process{first, second} {
			require.NoError(t, p.out.Decode(&replies[i]))
			require.Empty(t, replies[i].Err)
			ran[i] = replies[i].Ran
		}
		const slack = 250 * time.Millisecond
		return replies[0].At.Before(a.Due.Add(slack)) && replies[1].At.Before(b.Due.Add(b.Late+slack))
	})
	return ran
}

func runningJob(t *testing.T, a, b version) {
	first, second := a.start(t, config{}), b.start(t, config{})
	require.Equal(t, [2]bool{true, false}, round(t, first, second, tick{Endless: true}, tick{}, time.Second))
	require.Equal(t, [2]bool{true, true}, round(t, first, second, tick{}, tick{}, time.Second))
}

// sharedRun has the second process reach a run seconds after the first has finished it.
func sharedRun(hold time.Duration) func(t *testing.T, a, b version) {
	return func(t *testing.T, a, b version) {
		first, second := a.start(t, config{MinHold: hold}), b.start(t, config{MinHold: hold})
		require.Equal(t, [2]bool{true, false}, round(t, first, second, tick{}, tick{Late: 3 * time.Second}, 0))
	}
}

func campaign(t *testing.T, a, b version) {
	first, second := a.start(t, config{}), b.start(t, config{})
	first.do("Campaign")
	await(t, "a leader", func() bool { return first.do("IsLeader").Ran })
	second.do("Campaign")
	require.False(t, second.do("IsLeader").Ran)
	first.do("Resign")
	await(t, "a successor", func() bool { return second.do("IsLeader").Ran })
	require.False(t, first.do("IsLeader").Ran)
}
