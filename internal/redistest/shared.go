package redistest

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"testing"

	lua "github.com/yuin/gopher-lua"
)

// shared holds the servers of the test process.
var shared struct {
	mu      sync.Mutex // guards the fields below
	open    bool       // within Main
	servers map[Kind]*Server
	cluster *Cluster

	databases map[string]*Database // by program
}

// Shared returns the server of a kind that all tests of the process share, and
// starts it on first use. Tests must use unique names, and must not stop or
// reconfigure it; use [Start] for that. The package needs a TestMain that calls
// [Main].
func Shared(tb testing.TB, kind Kind) *Server {
	tb.Helper()
	requireServer(tb, kind)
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

// SharedCluster is like [Shared], but returns a cluster.
func SharedCluster(tb testing.TB) *Cluster {
	tb.Helper()
	requireServer(tb, Redis7)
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

// testsPerCore limits the tests that run in parallel. They mostly wait for leases
// to expire, but with many more, a busy machine delays each by over a second,
// which is the library's own limit for some commands.
const testsPerCore = 12

// Main runs the tests, stops the servers of [Shared] and returns the exit code:
//
//	func TestMain(m *testing.M) { os.Exit(redistest.Main(m)) }
//
// Unless -parallel is set, it runs more tests in parallel than there are cores.
// It also collects garbage less often: miniredis creates an interpreter per
// script, and at the default setting collection takes a third of the time.
func Main(m *testing.M) int {
	flag.Parse()
	explicit := false
	flag.Visit(func(f *flag.Flag) { explicit = explicit || f.Name == "test.parallel" })
	if !explicit {
		_ = flag.Set("test.parallel", strconv.Itoa(testsPerCore*runtime.NumCPU()))
	}
	debug.SetGCPercent(400)
	// Each interpreter allocates both stacks in full, and the defaults are far larger than
	// the scripts need. KEYS and ARGV are tables, so only what a script unpacks counts.
	lua.RegistrySize, lua.CallStackSize = 512, 32
	shared.mu.Lock()
	shared.open, shared.servers, shared.databases = true, map[Kind]*Server{}, map[string]*Database{}
	shared.mu.Unlock()
	defer stopShared()
	return m.Run()
}

func stopShared() {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	for _, s := range shared.servers {
		s.remove()
	}
	if shared.cluster != nil {
		shared.cluster.remove()
	}
	for _, d := range shared.databases {
		d.remove()
	}
	shared.open, shared.servers, shared.cluster, shared.databases = false, nil, nil, nil
}
