package main

import (
	"bytes"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// killWithParent has the command killed if this process dies, because nothing
// renews the lock after that.
func killWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// procTree is a processTree that reads /proc. This process is a subreaper, so
// descendants stay in its tree even after setsid or their parent's exit.
type procTree struct{ inherited map[process]bool }

// process identifies a process even if its ID is reused.
type process struct {
	pid     int
	started string // in clock ticks since boot
}

// newProcessTree returns nil if /proc is missing or belongs to another PID
// namespace, or if the kernel has no subreapers.
func newProcessTree() processTree {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return nil
	}
	if unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != nil {
		return nil
	}
	t := procTree{map[process]bool{}}
	// Usually there are no children, and /proc need not be read.
	err := unix.Waitid(unix.P_ALL, 0, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	if err != unix.ECHILD {
		for _, pid := range t.members() {
			p, _ := readProcess(pid)
			t.inherited[p] = true
		}
	}
	return t
}

func (t procTree) members() []int {
	children := map[int][]int{}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if p, parent := readProcess(pid); !t.inherited[p] {
			children[parent] = append(children[parent], pid)
		}
	}
	pids := children[os.Getpid()]
	for i := 0; i < len(pids); i++ {
		pids = append(pids, children[pids[i]]...)
		delete(children, pids[i]) // a reused ID must not cause a cycle
	}
	return pids
}

// onlyInherited cannot be misled by a concurrent fork: every member descends
// from a child, which stays in /proc until this process reaps it.
func (t procTree) onlyInherited() bool { return len(t.inherited) > 0 && len(t.members()) == 0 }

// readProcess returns a process and its parent's ID, or zeros if it is gone.
func readProcess(pid int) (p process, parent int) {
	const parentField, startField = 1, 19 // counted from state
	// The format is "pid (name) state parent ...", and name may contain ")".
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= startField {
		return process{}, 0
	}
	parent, _ = strconv.Atoi(string(fields[parentField]))
	return process{pid, string(fields[startField])}, parent
}
