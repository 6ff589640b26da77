//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

// Each script leaves a helper running. cat waits for the helpers of a bare script, as cron does.
func TestRunKeepsResultsOfScripts(t *testing.T) {
	for name, script := range map[string]string{
		"compressor": `seq 50000 | tee >(sleep 0.2; gzip -n >out.gz) >plain`,
		"log":        `exec > >(sleep 0.2; tee -a log) 2>&1; seq 1000; echo failed >&2; exit 3`,
		"mailer":     `echo report | (sleep 0.2; cat >mail) & echo queued`,
		"two steps":  `(sleep 0.1; (sleep 0.1; echo late | tee late) &) & echo early`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newShortShell(t)
			s.write("job", "#!/bin/bash\n"+script+"\n")
			results := func(dir, prefix string) map[string]string {
				s.expect(fmt.Sprintf(`mkdir %[1]s; cd %[1]s; { %s ../job; echo $? >status; } 2>&1 | cat >output`,
					dir, prefix), 0)
				files := map[string]string{}
				for _, entry := range testenv.Must(os.ReadDir(s.path(dir))) {
					files[entry.Name()] = s.read(filepath.Join(dir, entry.Name()))
				}
				return files
			}
			want := results("bare", "")
			require.Greater(t, len(want), 2)
			require.Equal(t, want, results("tree", "lock run --ttl 1m j"))
			if !testing.Short() { // it waits for init to reap the helpers
				require.Equal(t, want, results("group", "lock-group run --ttl 1m k"))
			}
		})
	}
}

// leavesWorker is a command that exits, and whose worker writes the file "pid" once lock
// run has reaped it.
const leavesWorker = `-c 'p=$$; (while kill -0 $p 2>/dev/null; do sleep 0.01; done; exec ./worker) & '`

func TestRunHoldsLockForLeftovers(t *testing.T) {
	s := newShortShell(t)
	s.script("worker", idle)
	p := s.start(`lock run --ttl 1h j ` + leavesWorker)
	s.pid("pid")
	s.expect(`lock run -n j true`, exitHeld)
	require.NoError(t, os.Remove(s.path("pid")))
	p.exits(0)
	require.Empty(t, s.read("output"))
}

// The grace time is longer than the test's patience.
func TestRunStopsLeftoversEarly(t *testing.T) {
	terminate := func(p *session) { require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGTERM)) }
	for name, c := range map[string]struct {
		flags  string
		act    func(*session)
		status int
	}{
		"max-hold":              {flags: "--max-hold 3s", act: func(*session) {}, status: exitLost},
		"max-hold, grace":       {flags: "--max-hold 3s --grace 15m", act: func(*session) {}},
		"SIGTERM":               {act: terminate, status: 128 + int(syscall.SIGTERM)},
		"SIGTERM, single child": {flags: "--single-child", act: terminate},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.script("worker", "kill -STOP $$; "+idle) // lock run resumes it only after the wait has begun
			p := s.start(`exec lock run --ttl 1h ` + c.flags + ` j ` + leavesWorker)
			worker := s.pid("pid")
			c.act(p)
			p.exits(c.status)
			require.Empty(t, processState(worker))
		})
	}
}

func TestCtrlCEndsWaitForLeftovers(t *testing.T) {
	s := newShell(t)
	s.script("worker", "kill -STOP $$; "+idle) // lock run resumes it only after the wait has begun
	p := s.start(`lock run --ttl 1h j ` + leavesWorker + `; touch next`)
	worker := s.pid("pid")
	p.press("\x03")
	p.exits(exitStopped)
	require.Empty(t, processState(worker))
	require.NoFileExists(t, s.path("next"))
}

// The command dies of the first Ctrl-C, while its worker cleans up.
func TestRunLetsWorkerHandleCtrlC(t *testing.T) {
	s := newShell(t)
	s.script("worker", `trap 'trap "" INT; echo >got; sleep 1; echo >cleaned; exit' INT; `+idle)
	p := s.start(`trap '' HUP; lock run --ttl 1m j -c 'env --default-signal=INT ./worker & wait'`)
	s.pid("pid")
	p.press("\x03")
	s.await("got", "\n")
	p.press("\x03")
	p.exits(exitStopped)
	require.FileExists(t, s.path("cleaned"))
}

func TestCtrlCStopsScriptAfterQuit(t *testing.T) {
	s := newShortShell(t)
	s.script("job", `trap 'echo >got' QUIT; trap 'exit 1' INT; `+idle)
	p := s.start(`lock run j ./job; touch next`)
	s.pid("pid")
	p.press("\x1c")
	s.await("got", "\n")
	p.press("\x03")
	p.exits(exitStopped)
	require.NoFileExists(t, s.path("next"))
}

// The next renewal, after 10 s, finds the break. The leftovers' time would end after 15 s.
func TestRunStopsLeftoversOfLostLock(t *testing.T) {
	s := newShell(t)
	s.script("worker", `trap 'lock show j >shown; exit' TERM; (sleep 14; touch late) & `+idle)
	p := s.start(`lock run --ttl 30s --grace 15s j ` + leavesWorker)
	s.pid("pid")
	require.NoError(t, s.locker().Break(t.Context(), "j", ""))
	p.exits(exitLost)
	require.NoFileExists(t, s.path("late"))
	require.Contains(t, s.read("shown"), "broken")
}

func TestSingleChildSparesSubprocess(t *testing.T) {
	for _, tool := range []string{"lock", "lock-group"} {
		for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1} {
			t.Run(tool+"/"+sig.String(), func(t *testing.T) {
				s := newShortShell(t)
				s.script("worker", idle+"; echo finished")
				s.script("service", fmt.Sprintf(`trap 'rm pid; wait $!; exit 0' %d; ./worker >task & wait`, sig))
				p := s.start(`exec ` + tool + ` run --single-child j ./service`)
				s.pid("pid")
				require.NoError(t, p.cmd.Process.Signal(sig))
				p.exits(0)
				require.Equal(t, "finished\n", s.read("task"))
			})
		}
	}
}

func TestSingleChildSignalsNestedCommandOnce(t *testing.T) {
	s := newShortShell(t)
	s.script("server", `trap 'echo TERM >>signals; (sleep 0.5; rm -f pid) &' TERM; `+idle)
	p := s.start(`exec lock run --single-child a -- lock run --single-child b -- ./server`)
	s.pid("pid")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	p.exits(0)
	require.Equal(t, "TERM\n", s.read("signals"))
}

// The command has just got SIGTERM, but its worker has not.
func TestSingleChildStopsAllProcessesOfLostLock(t *testing.T) {
	s := newShell(t)
	s.script("worker", stubborn)
	s.script("service", `trap 'echo >got' TERM; ./worker & while :; do wait; done`)
	p := s.start(`exec lock run --single-child --grace 5s j ./service`)
	worker := s.pid("pid")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	s.await("got", "\n")
	require.NoError(t, s.locker().Break(t.Context(), "j", ""))
	p.exits(exitLost)
	require.Empty(t, processState(worker))
	require.FileExists(t, s.path("cleaned"))
}
