package redistest

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"testing"
)

// shared holds the servers of the test process.
var shared struct {
	mu      sync.Mutex // guards the fields below
	open    bool       // within Main
	servers map[Kind]*Server
	cluster *Cluster
}

// Shared returns the one server of a kind that all tests of the process use, and starts it for the first. Tests keep out
// of each other's way by names that only they use, and leave its life and its configuration alone: for anything else
// there is [Start]. The package needs a TestMain that calls [Main].
func Shared(tb testing.TB, kind Kind) *Server {
	tb.Helper()
	need(tb, kind)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if !shared.open {
		tb.Fatal("redistest: Shared needs a TestMain that calls Main")
	}
	if s, ok := shared.servers[kind]; ok {
		return s
	}
	s, err := launchShared(kind, nil)
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	shared.servers[kind] = s
	return s
}

// SharedCluster returns the one cluster that all tests of the process use, as [Shared] does for a server.
func SharedCluster(tb testing.TB) *Cluster {
	tb.Helper()
	need(tb, Redis7)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if !shared.open {
		tb.Fatal("redistest: SharedCluster needs a TestMain that calls Main")
	}
	if shared.cluster != nil {
		return shared.cluster
	}
	c := &Cluster{}
	defer func() {
		if shared.cluster == nil {
			c.remove()
		}
	}()
	for range 3 {
		s, err := launchShared(Redis7, nodeArgs)
		if err != nil {
			tb.Fatal("redistest:", err)
		}
		c.Servers = append(c.Servers, s)
	}
	if err := c.form(); err != nil {
		tb.Fatal("redistest: cluster:", err)
	}
	shared.cluster = c
	return c
}

// remove ends a shared server and deletes its files.
func (s *Server) remove() {
	s.close()
	_ = os.RemoveAll(s.dir)
}

func (c *Cluster) remove() {
	for _, s := range c.Servers {
		s.remove()
	}
}

func launchShared(kind Kind, args []string) (*Server, error) {
	dir, err := os.MkdirTemp("", "redistest")
	if err != nil {
		return nil, err
	}
	s, err := launch(kind, dir, args)
	if err != nil {
		_ = os.RemoveAll(dir)
	}
	return s, err
}

// sideBySide is how many parallel tests run at a time. They wait for leases to end, and hardly work, unless the race detector does.
func sideBySide() string {
	if Race {
		return strconv.Itoa(12 * runtime.NumCPU())
	}
	return "100"
}

// Main runs the tests, ends the servers of [Shared] and returns the exit code:
//
//	func TestMain(m *testing.M) { os.Exit(redistest.Main(m)) }
//
// It lets more parallel tests run at a time than there are cores, unless the flag -parallel says how many. Garbage is
// collected less often: miniredis makes an interpreter for each script, and otherwise that took a third of all the time.
func Main(m *testing.M) int {
	flag.Parse()
	asked := false
	flag.Visit(func(f *flag.Flag) { asked = asked || f.Name == "test.parallel" })
	if !asked {
		_ = flag.Set("test.parallel", sideBySide())
	}
	debug.SetGCPercent(400)
	shared.mu.Lock()
	shared.open, shared.servers = true, make(map[Kind]*Server)
	shared.mu.Unlock()
	defer endShared()
	return m.Run()
}

func endShared() {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	for _, s := range shared.servers {
		s.remove()
	}
	if shared.cluster != nil {
		shared.cluster.remove()
	}
	shared.open, shared.servers, shared.cluster = false, nil, nil
}
