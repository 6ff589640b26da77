package supervise

// This file finds the processes that /proc hides if it is mounted with hidepid. That includes a user's own
// processes if they are not dumpable, such as ssh-agent or a program with a file capability.
//
// A visible process lists its hidden children, but a hidden one lists nothing. So the hidden child of a hidden
// process, and everything below it, is found only once it has been adopted, which may be too late for SIGTERM.
// If its parent is a daemon, it is stopped with that daemon, even if it is background work.
// If the guard itself is hidden, as when this program is not readable, its hidden children are only waited for.
// So are all hidden processes on a kernel without CONFIG_PROC_CHILDREN. If the guard is killed there, the run
// waits for its inherited children too, and so never ends if one of them reads its output.

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// procHides reports whether /proc is mounted with hidepid.
func procHides() bool {
	mounts, _ := os.ReadFile("/proc/self/mounts")
	for mount := range strings.Lines(string(mounts)) {
		if strings.Contains(mount, " /proc proc ") && strings.Contains(mount, ",hidepid=") {
			return true
		}
	}
	return false
}

// procListsChildren reports whether the kernel has CONFIG_PROC_CHILDREN.
func procListsChildren() bool {
	return unix.Access(fmt.Sprintf("/proc/self/task/%d/children", os.Getpid()), unix.R_OK) == nil
}

// maxThreads limits how many threads a scan asks for their children, starting with those of this process and
// the guard. Asking thousands would delay SIGKILL beyond the end of the lease. The hidden children of the
// rest are found once they have been adopted.
const maxThreads = 500

// threadsToAsk returns as many threads of a process as the scan may still ask.
func (l *processList) threadsToAsk(pid int) []os.DirEntry {
	if l.asked == maxThreads {
		return nil
	}
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	threads = threads[:min(len(threads), maxThreads-l.asked)]
	l.asked += len(threads)
	return threads
}

// addHidden adds the children of parent that the list lacks.
func (l *processList) addHidden(parent int) {
	seen := map[int]bool{}
	for _, p := range l.children[parent] {
		seen[p.pid] = true
	}
	for _, thread := range l.threadsToAsk(parent) {
		for _, pid := range readChildren(fmt.Sprintf("/proc/%d/task/%s/children", parent, thread.Name())) {
			if seen[pid] {
				continue
			}
			seen[pid] = true
			p := readProcess(pid) // it may only be new, or newly adopted
			if p.pid == 0 {
				p = probeProcess(pid, parent)
			}
			l.add(p)
		}
	}
}

// readChildren returns the IDs in a thread's children file, with duplicates. The kernel can skip
// a child if the previous one is reaped during the read, in which case the next read differs.
func readChildren(file string) (pids []int) {
	const maxReads = 4 // the children of a busy parent may never stop changing
	var previous []byte
	for range maxReads {
		list, _ := os.ReadFile(file)
		if bytes.Equal(list, previous) {
			break
		}
		previous = list
		for field := range bytes.FieldsSeq(list) {
			if pid, err := strconv.Atoi(string(field)); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// probeProcess is readProcess for a hidden process, whose name and start time are unknown.
// Without pidfds, which came with Linux 5.3, it takes a zombie for a running process.
func probeProcess(pid, parent int) processInfo {
	p := processInfo{pid: pid, name: "a hidden process", parent: parent}
	if fd, err := unix.PidfdOpen(pid, 0); err == nil {
		ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		p.zombie = ready > 0
		_ = unix.Close(fd)
	}
	var err error
	if p.session, err = unix.Getsid(pid); err == unix.ESRCH {
		return processInfo{}
	}
	return p
}
