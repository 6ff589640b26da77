//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// newHidepidShell returns a shell with two more commands. "hidepid COMMAND" executes a command as nobody,
// in a mount namespace whose /proc has that option. hidden-sh is a shell that is hidden there, with its
// subshells, because a program that cannot be read is not dumpable.
//
// The mode is a name, because the kernels that reject names share the option among all mounts of /proc.
func newHidepidShell(t *testing.T, mode string) *shell {
	s := newShell(t)
	s.write("hidden-sh", string(testenv.Must(os.ReadFile("/bin/sh"))))
	require.NoError(t, os.Chmod(s.path("hidden-sh"), 0o111))
	require.NoError(t, os.Chmod(filepath.Dir(s.dir), 0o755))
	require.NoError(t, os.Mkdir(s.path("bin"), 0o755))
	s.write("bin/lock", "") // a mount point, because the test binary is in a private directory
	s.env = append(s.env, "HIDEPID="+mode, "BINARY="+testenv.Must(os.Executable()))
	// setpriv still has its capabilities when it executes a program, and so could read hidden-sh. env has none.
	s.script("hidepid", `chown -hR 65534 . && exec unshare --mount --propagation private sh -ec '
		mount -n -t proc -o hidepid=$HIDEPID proc /proc
		mount -n --bind "$BINARY" bin/lock
		[ -z "$NO_CHILDREN_FILE" ] || mount -n -t tmpfs empty /proc/$$/task/$$
		exec setpriv --reuid 65534 --regid 65534 --clear-groups env PATH="$PWD/bin:$PATH" "$@"' sh "$@"`)
	const probe = `hidepid hidden-sh -c 'test -e /proc/thread-self/children && lock version && ! cat /proc/$$/stat'`
	if out, err := s.command(probe).CombinedOutput(); err != nil {
		redistest.Missing(t, fmt.Sprintf("hidepid needs root, unshare, setpriv and Linux 5.8: %v: %s", err, out))
	}
	return s
}

func (s *shell) hiddenScript(name, text string) {
	s.write(name, "#!"+s.path("hidden-sh")+"\n"+text+"\n")
}

// untilPID waits for a worker to start.
const untilPID = `until [ -s pid ]; do sleep 0.05; done`

// obedient notes SIGTERM and exits.
const obedient = `trap 'echo >cleaned; exit' TERM; ` + idle

func TestHidepidBrokenLockStopsWorker(t *testing.T) {
	for name, c := range map[string]struct{ mode, command string }{
		"command":                   {"invisible", `./hidden`},
		"noaccess":                  {"noaccess", `./hidden`},
		"ptraceable":                {"ptraceable", `./hidden`},
		"step":                      {"invisible", `-c './hidden; true'`},
		"daemon":                    {"invisible", `-c 'setsid -f ./hidden; sleep 60'`},
		"below a hidden process":    {"invisible", `hidden-sh -c './visible; true'`},
		"hidden, visible and again": {"invisible", `hidden-sh -c 'sh -c "./hidden; true"; true'`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newHidepidShell(t, c.mode)
			s.hiddenScript("hidden", obedient)
			s.script("visible", obedient)
			p := s.start(`trap '' HUP; hidepid lock run --grace 5s j ` + c.command)
			worker := s.pid("pid")
			require.NoError(t, s.locker().Break(t.Context(), "j", ""))
			s.hold(s.locker(), "j")
			require.Empty(t, processState(worker))
			require.FileExists(t, s.path("cleaned"))
			p.exits(exitLost)
		})
	}
}

// nestedWorker runs three hidden levels below its script. None of them dies of SIGTERM.
const nestedWorker = `trap '' TERM HUP; ( ( hidden-sh -c '` + idle + `'; true ); true ); true`

func TestHidepidNestedProcessesAreKilled(t *testing.T) {
	s := newHidepidShell(t, "invisible")
	s.hiddenScript("job", nestedWorker)
	p := s.start(`exec hidepid lock run --grace 1s j ./job`)
	worker := s.pid("pid")
	require.NoError(t, s.locker().Break(t.Context(), "j", ""))
	p.exits(exitLost)
	require.Empty(t, processState(worker))
}

func TestHidepidKilledRunTakesDescendantsWithIt(t *testing.T) {
	s := newHidepidShell(t, "invisible")
	s.hiddenScript("job", `echo $PPID >guard; `+nestedWorker)
	c := s.command(`exec hidepid lock run --ttl 1h j ./job`)
	require.NoError(t, c.Start())
	worker := s.pid("pid")
	require.NoError(t, c.Process.Kill())
	require.Error(t, c.Wait())
	s.awaitDeath(worker)
	s.awaitDeath(s.pid("guard"))
}

func TestHidepidRunOutlivesGuard(t *testing.T) {
	for name, before := range map[string]string{
		"alone":                  ``,
		"inherited child":        `exec > >(cat); `,
		"hidden inherited child": `exec > >(exec hidden-sh -c 'read line'); `,
	} {
		t.Run(name, func(t *testing.T) {
			s := newHidepidShell(t, "invisible")
			s.hiddenScript("step", `trap '' TERM HUP; `+idle)
			s.script("job", `echo $PPID >guard; ./step; true`)
			p := s.start(`exec hidepid bash -c "` + before + `exec lock run --grace 1s j ./job"`)
			step := s.pid("pid")
			require.NoError(t, syscall.Kill(s.pid("guard"), syscall.SIGKILL))
			p.exits(128 + int(syscall.SIGKILL))
			require.Empty(t, processState(step))
			s.await("output", "a hidden process (PID ") // the harness's time limit would give that status too
		})
	}
}

func TestHidepidDaemonIsStopped(t *testing.T) {
	s := newHidepidShell(t, "invisible")
	s.hiddenScript("agent", idle)
	s.script("job", `setsid -f ./agent; `+untilPID)
	s.expect(`hidepid lock run --ttl 4s j ./job`, 0, "left running: a hidden process (PID ")
	require.Empty(t, processState(s.pid("pid")))
}

// The zombie is in the command's session, and the daemon never reaps it.
func TestHidepidZombieIsNotWork(t *testing.T) {
	s := newHidepidShell(t, "invisible")
	s.hiddenScript("daemon", `until grep -qs sleep /proc/$$/comm; do sleep 0.05; done & exec setsid sleep 60`)
	s.expect(`hidepid lock run --ttl 4s j -c './daemon &'`, 0, "left running: sleep (PID ")
}

func TestHidepidBackgroundWorkKeepsLock(t *testing.T) {
	for name, work := range map[string]string{
		"hidden":                `hidden-sh work &`,
		"below a hidden daemon": `hidden-sh -c 'sh work & exec setsid hidden-sh -c "sleep 60; true"' &`,
		"chain of steps":        `./step &`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newHidepidShell(t, "invisible")
			s.script("work", `until [ -e stop ]; do :; done; echo >finished`) // a sleep would be visible work
			s.hiddenScript("step", `if [ -e stop ]; then echo >finished; else ./step & fi`)
			s.script("job", `setsid -f sleep 60; `+work)
			p := s.start(`hidepid lock run --ttl 4s j ./job`)
			s.await("output", waitMessage)
			s.expect(`lock run -n j true`, exitHeld)
			s.write("stop", "")
			p.exits(0)
			require.FileExists(t, s.path("finished"))
		})
	}
}

// The job's daemon makes lock run signal all members. The helper may change its visibility once the job has begun.
func TestHidepidInheritedChildIsSpared(t *testing.T) {
	const begun = `echo >ready; until [ -e begun ]; do sleep 0.05; done; `
	for name, helper := range map[string]string{
		"hidden":        `hidden-sh -c '` + begun + `. ./helper'`,
		"hidden later":  `sh -c '` + begun + `exec hidden-sh helper'`,
		"visible later": `hidden-sh -c '` + begun + `exec sh helper'`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newHidepidShell(t, "invisible")
			s.script("helper", idle)
			s.script("job", `echo >begun; setsid -f sleep 60; `+untilPID)
			s.script("main", helper+` >/dev/null 2>&1 &
				until [ -e ready ]; do sleep 0.05; done; exec lock run --grace 1s j ./job`)
			s.expect(`hidepid ./main`, 0, "stopped the processes")
			require.NotEmpty(t, processState(s.pid("pid")))
		})
	}
}

// The orphan cannot be listed before its hidden parent has exited, and so looks like a member.
func TestHidepidOrphanOfInheritedChildIsSpared(t *testing.T) {
	for name, last := range map[string]string{"no signal": `true`, "a daemon is signalled": `setsid -f sleep 60`} {
		t.Run(name, func(t *testing.T) {
			s := newHidepidShell(t, "invisible")
			s.hiddenScript("helper", `hidden-sh -c '`+idle+`' & until [ -e begun ]; do sleep 0.05; done`)
			s.script("job", `echo >begun; while kill -0 $1; do sleep 0.05; done; `+last)
			s.script("main", `./helper >/dev/null 2>&1 & `+untilPID+`; exec lock run --grace 1s j ./job $!`)
			s.expect(`hidepid ./main`, 0)
			require.NotEmpty(t, processState(s.pid("pid")))
		})
	}
}

// An empty directory covers the main thread of lock run, which adopts the orphans.
func TestHidepidWithoutChildrenFile(t *testing.T) {
	const hidepid = `NO_CHILDREN_FILE=1 exec hidepid `
	t.Run("guard", func(t *testing.T) {
		newHidepidShell(t, "invisible").expect(hidepid+`bash -c 'exec > >(cat); exec lock run j true'`, 0)
	})
	t.Run("no guard", func(t *testing.T) {
		s := newHidepidShell(t, "invisible")
		s.hiddenScript("step", `trap '' HUP; `+idle)
		s.script("job", `echo $PPID >guard; ./step; true`)
		s.script("main", `(until [ -e stop ]; do sleep 0.05; done) & exec lock run --grace 1s j ./job`)
		p := s.start(hidepid + `./main`)
		s.pid("pid")
		guard := s.pid("guard")
		require.NoError(t, syscall.Kill(guard, syscall.SIGKILL))
		s.awaitDeath(guard)
		s.expect(`lock run --wait 3s j true`, exitHeld)
		s.write("stop", "")
		require.NoError(t, os.Remove(s.path("pid")))
		p.exits(128 + int(syscall.SIGKILL))
	})
}
