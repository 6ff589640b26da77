package supervise

import (
	"os/signal"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// stuckTree has a process that no signal reaches.
type stuckTree struct{}

func (stuckTree) members(int) []int       { return nil }
func (stuckTree) onlyInherited(bool) bool { return false }
func (stuckTree) leftovers(_, _ int) (work, daemons []string) {
	return []string{"dd"}, []string{"agent"}
}

func TestSurvivalIsReportedOnce(t *testing.T) {
	signal.Ignore(syscall.SIGTTOU) // the first such call must not be in a bubble
	t.Cleanup(func() { signal.Reset() })
	synctest.Test(t, func(t *testing.T) {
		reports := make(chan []string, 3)
		s := &supervisor{
			job: &job{tree: stuckTree{}}, lease: endlessLease{}, graceEnd: time.Now(),
			OnSurvival: func(processes []string) { reports <- processes },
		}
		for _, step := range []struct {
			after   time.Duration
			reports int
		}{{0, 0}, {killPatience - 1, 0}, {1, 1}, {time.Hour, 1}} {
			time.Sleep(step.after)
			s.enforce()
			synctest.Wait()
			require.Len(t, reports, step.reports, step.after)
		}
		require.Equal(t, []string{"dd", "agent"}, <-reports)
	})
}
