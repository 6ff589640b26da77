package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// killWithParent has the command killed if this process dies, because nothing
// renews the lock after that.
func killWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// threads returns the IDs of this process's threads.
func threads() (ids []int) {
	entries, _ := os.ReadDir("/proc/self/task")
	for _, entry := range entries {
		if id, err := strconv.Atoi(entry.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// signalThread sends a signal to one thread of this process.
func signalThread(id int, sig syscall.Signal) error { return unix.Tgkill(os.Getpid(), id, sig) }

// procTree is a processTree that reads /proc. This process is a subreaper, so
// descendants stay in its tree even after setsid or their parent's exit.
type procTree struct {
	inherited map[process]bool
	// With hidepid, the start time of a process can be hidden at any moment. The inherited
	// processes are then also identified by these handles, which are pidfds since Linux 5.3.
	handles map[int]*os.Process
}

// process identifies a process even if its ID is reused.
type process struct {
	pid     int
	started string // in clock ticks since boot; "" if the process is hidden
}

// newProcessTree returns nil if /proc is missing or belongs to another PID
// namespace, or if the kernel has no subreapers.
func newProcessTree() processTree {
	// Even without /proc, this keeps zombies from prolonging a process group for ever.
	if unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != nil {
		return nil
	}
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return nil
	}
	t := procTree{map[process]bool{}, map[int]*os.Process{}}
	// Usually there are no children, and /proc need not be read.
	err := unix.Waitid(unix.P_ALL, 0, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	if err != unix.ECHILD {
		all := processList{withHidden: procHides()}
		for _, p := range t.scan(&all, 0) {
			t.inherited[p.process] = true
			if all.withHidden {
				t.handles[p.pid], _ = os.FindProcess(p.pid) // it cannot fail on Unix
			}
		}
	}
	return t
}

func (t procTree) isInherited(p processInfo) bool {
	if handle := t.handles[p.pid]; handle != nil {
		return !errors.Is(handle.Signal(syscall.Signal(0)), os.ErrProcessDone)
	}
	return t.inherited[p.process]
}

func (t procTree) members(guard int) (pids []int) {
	for _, p := range t.scan(&processList{withHidden: procHides()}, guard) {
		pids = append(pids, p.pid)
	}
	return pids
}

// scan updates all, and returns the members in it, parents first. If there is a guard, the job is
// below it, so any other hidden child is the orphan of an inherited process that could not list it.
func (t procTree) scan(all *processList, guard int) []processInfo {
	all.update()
	seen := map[int]bool{} // a process can be listed under two parents, and a reused ID can cause a cycle
	found := slices.DeleteFunc(all.childrenOf(os.Getpid(), seen), func(p processInfo) bool {
		return t.isInherited(p) || (guard != 0 && p.pid != guard && p.started == "")
	})
	for i := 0; i < len(found); i++ {
		found = append(found, all.childrenOf(found[i].pid, seen)...)
	}
	return found
}

// onlyInherited cannot be misled by a concurrent fork: every member descends
// from a child, which stays in /proc until this process reaps it.
func (t procTree) onlyInherited(guardDone bool) bool {
	if len(t.inherited) == 0 {
		return false
	}
	// Once the guard is done, a hidden child can only be inherited, or the orphan of an inherited one.
	all := processList{withHidden: !guardDone && procHides()}
	return len(t.scan(&all, 0)) == 0 && (!all.withHidden || procListsChildren())
}

// leftovers looks again if it finds only daemons and a process has just exited, because that may
// have been work that forked first. On a busy machine one always has, so there is a time limit.
func (t procTree) leftovers(command, guard int) (work, daemons []string) {
	const limit = 100 * time.Millisecond
	all := processList{withHidden: procHides()}
	members := t.scan(&all, guard)
	for began := time.Now(); ; members = t.scan(&all, guard) {
		work, daemons = classify(members, command, guard)
		if all.complete || !onlyDaemons(work, daemons) || time.Since(began) > limit {
			return work, daemons
		}
	}
}

// classify accepts the command's own session for the sake of "lock run NAME setsid ./job". A
// member that is not below the guard is the orphan of an inherited child, and so no work.
func classify(members []processInfo, command, guard int) (work, daemons []string) {
	own := readProcess(os.Getpid()).session
	guarded, working := map[int]bool{guard: true}, map[int]bool{}
	for _, p := range members {
		pid := p.pid
		if pid == guard {
			continue
		}
		guarded[pid] = guard == 0 || guarded[p.parent]
		working[pid] = guarded[pid] && (p.session == own || p.session == command || working[p.parent])
		switch description := fmt.Sprintf("%s (PID %d)", p.name, pid); {
		case !working[pid]:
			daemons = append(daemons, description)
		case !p.zombie:
			work = append(work, description)
		}
	}
	return work, daemons
}

// processInfo is what /proc says about a process.
type processInfo struct {
	process
	name            string
	parent, session int
	zombie          bool
}

// A processList has the processes of the machine, each as it was when first listed.
type processList struct {
	withHidden bool                  // also look for the children that hidepid hides
	children   map[int][]processInfo // by parent
	listed     map[int]bool
	asked      int  // threads that count towards maxThreads, since the last update began
	complete   bool // all processes that are new since the last update began were still running
}

// update adds the processes that are new in /proc.
func (l *processList) update() {
	if l.listed == nil {
		l.listed, l.children = map[int]bool{}, map[int][]processInfo{}
	}
	l.complete, l.asked = true, 0
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil || l.listed[pid] {
			continue
		}
		l.listed[pid] = true
		l.add(readProcess(pid))
	}
}

func (l *processList) add(p processInfo) {
	if p.pid != 0 {
		l.children[p.parent] = append(l.children[p.parent], p)
	}
	l.complete = l.complete && p.pid != 0 && !p.zombie
}

// childrenOf returns the children of parent that are not in seen, and adds them to it.
func (l *processList) childrenOf(parent int, seen map[int]bool) (children []processInfo) {
	if l.withHidden {
		l.addHidden(parent)
	}
	for _, p := range l.children[parent] {
		if !seen[p.pid] {
			seen[p.pid] = true
			children = append(children, p)
		}
	}
	return children
}

// readProcess returns zeros if the process is gone or hidden.
func readProcess(pid int) processInfo {
	const parentField, sessionField, startField = 1, 3, 19 // counted from state
	// The format is "pid (name) state parent ...", and name may contain ")".
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	nameEnd := bytes.LastIndexByte(stat, ')')
	fields := bytes.Fields(stat[nameEnd+1:])
	if len(fields) <= startField {
		return processInfo{}
	}
	p := processInfo{
		process: process{pid, string(fields[startField])},
		name:    string(stat[bytes.IndexByte(stat, '(')+1 : nameEnd]),
		zombie:  string(fields[0]) == "Z",
	}
	p.parent, _ = strconv.Atoi(string(fields[parentField]))
	p.session, _ = strconv.Atoi(string(fields[sessionField]))
	return p
}
