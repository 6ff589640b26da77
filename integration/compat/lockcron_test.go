package compat

import (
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
	program := filepath.Join(temp, "scheduler")
	run(t, filepath.Join(root, "lockcron"), "go", "build", "-mod=mod", "-modfile="+filepath.Join(temp, "go.mod"),
		"-ldflags=-s", "-o", program, testenv.Must(filepath.Abs("testdata/scheduler/main.go")))
	return version{program: program}
}

func TestSchedulersShareJobsWithRelease(t *testing.T) {
	old, this := buildScheduler(t, lastRelease(t)), buildScheduler(t, repoRoot)
	for name, scenario := range map[string]func(t *testing.T, a, b version){
		"RunningJob": runningJob, "MarkedRun": markedRun, "MinHold": heldRun, "Campaign": campaign,
	} {
		for order, v := range map[string][2]version{"OldToNew": {old, this}, "NewToOld": {this, old}} {
			t.Run(name+"/"+order, func(t *testing.T) {
				server := redistest.Start(t, redistest.Redis7)
				scenario(t, v[0].on(server), v[1].on(server))
			})
		}
	}
}

// dueSecond returns the second to which lockcron assigns a run that starts now.
func dueSecond() int64 { return time.Now().Add(100 * time.Millisecond).Unix() }

func awaitNextSecond(t *testing.T) {
	t.Helper()
	current := dueSecond()
	await(t, "the next second", func() bool { return dueSecond() > current })
}

func runningJob(t *testing.T, a, b version) {
	first, second := a.start(t, config{}), b.start(t, config{})
	require.True(t, first.do("Lock").Ran)
	awaitNextSecond(t)
	require.False(t, second.do("Lock").Ran)
	first.do("Unlock")
	require.True(t, second.do("Lock").Ran)
}

// A round counts only if it fits into a second, which a busy machine can prevent.
func markedRun(t *testing.T, a, b version) {
	first, second := a.start(t, config{}), b.start(t, config{})
	await(t, "a round within one second", func() bool {
		awaitNextSecond(t)
		due := dueSecond()
		require.True(t, first.do("Lock").Ran)
		first.do("Unlock")
		repeated := second.do("Lock").Ran
		sameSecond := dueSecond() == due
		require.False(t, repeated && sameSecond)
		if repeated {
			second.do("Unlock")
		}
		return sameSecond
	})
}

func heldRun(t *testing.T, a, b version) {
	first, second := a.start(t, config{MinHold: ttl}), b.start(t, config{MinHold: ttl})
	require.True(t, first.do("Lock").Ran)
	require.False(t, second.do("Lock").Ran)
	first.do("Unlock")
	awaitNextSecond(t)
	require.False(t, second.do("Lock").Ran)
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
