package integration

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
)

// network is a bridge with a link to each worker's network namespace. Redis listens on
// the bridge. Packets sent while a link is down are lost, whereas the kernel acknowledges
// those sent to a silent proxy. So this also exercises TCP retransmissions, failed dials,
// and unreachable hosts and networks.
type network struct {
	t      *testing.T
	name   string // prefix of its device and namespace names
	subnet string // prefix of its addresses
}

const (
	inside    = "eth0"              // a worker's end of its link
	unusedMAC = "02:00:00:00:00:fe" // an unused hardware address
)

// noNamespaces returns the reason why network namespaces are unavailable, or "".
var noNamespaces = sync.OnceValue(func() string {
	name := fmt.Sprintf("lock%d-p", os.Getpid())
	defer func() {
		_, _ = ip("link", "del", name)
		_, _ = ip("netns", "del", name)
	}()
	for _, args := range [][]string{
		{"netns", "add", name},
		{"link", "add", name, "type", "bridge"},
		{"link", "add", name + "v", "type", "veth", "peer", "name", inside, "netns", name},
		{"link", "del", name + "v"},
		{"netns", "exec", name, "true"},
	} {
		if out, err := ip(args...); err != nil {
			return fmt.Sprintf("network namespaces need root and apt-get install iproute2: ip %s: %v: %s",
				strings.Join(args[:2], " "), err, strings.TrimSpace(out))
		}
	}
	return ""
})

// needNamespaces ends the test if network namespaces are unavailable.
func needNamespaces(t *testing.T) {
	t.Helper()
	if why := noNamespaces(); why != "" {
		redistest.Missing(t, why)
	}
}

func ip(args ...string) (string, error) {
	out, err := exec.Command("ip", args...).CombinedOutput()
	return string(out), err
}

// newNetwork creates a network without workers. Its names and addresses derive from the
// process ID, so that concurrent test runs do not collide. The addresses are in the range
// reserved for network benchmarks.
func newNetwork(t *testing.T) *network {
	t.Helper()
	pid := os.Getpid()
	w := &network{t: t, name: fmt.Sprintf("lock%d-", pid), subnet: fmt.Sprintf("198.%d.%d.", 18+pid/256%2, pid%256)}
	w.ip("link", "add", w.bridge(), "type", "bridge")
	t.Cleanup(func() { w.ip("link", "del", w.bridge()) })
	w.ip("addr", "add", w.address(0)+"/24", "dev", w.bridge())
	w.ip("link", "set", w.bridge(), "up")
	return w
}

func (w *network) bridge() string { return w.name + "b" }

// end returns the name of a worker's namespace, which also names the bridge's end of its
// link.
func (w *network) end(id int) string { return w.name + strconv.Itoa(id) }

// address returns a worker's address, or the bridge's for ID 0.
func (w *network) address(id int) string { return w.subnet + strconv.Itoa(id+1) }

func (w *network) ip(args ...string) {
	w.t.Helper()
	if out, err := ip(args...); err != nil {
		w.t.Errorf("ip %v: %v: %s", args, err, out)
	}
}

// in runs ip in a worker's namespace.
func (w *network) in(id int, args ...string) {
	w.t.Helper()
	w.ip(append([]string{"-n", w.end(id)}, args...)...)
}

// args returns the arguments that make a server also listen on the bridge.
func (w *network) args() []string {
	return []string{"--bind", "127.0.0.1 " + w.address(0), "--protected-mode", "no"}
}

// addr returns the address at which workers reach a server started with args.
func (w *network) addr(s *redistest.Server) string {
	_, port, err := net.SplitHostPort(s.Addr())
	require.NoError(w.t, err)
	return net.JoinHostPort(w.address(0), port)
}

// inNamespaces runs a case with each worker in a network namespace.
func inNamespaces(t *testing.T, c worker.Config, r faultCase) {
	t.Helper()
	bridged := newNetwork(t)
	w := newWorld(t, c, append(bridged.args(), r.args...)...)
	w.network, w.config.Addr = bridged, bridged.addr(w.server)
	newNemesis(w).runCase(r)
}

// join creates a worker's namespace, and returns a command that runs exe in it. ip
// replaces itself with exe, so signals reach the worker.
func (w *network) join(id int, exe string) *exec.Cmd {
	w.t.Helper()
	w.ip("netns", "add", w.end(id))
	w.ip("link", "add", w.end(id), "type", "veth", "peer", "name", inside, "netns", w.end(id))
	w.t.Cleanup(func() { // deleting the namespace alone removes its link only later
		w.ip("link", "del", w.end(id))
		w.ip("netns", "del", w.end(id))
	})
	w.ip("link", "set", w.end(id), "master", w.bridge(), "up")
	w.in(id, "addr", "add", w.address(id)+"/24", "dev", inside)
	w.in(id, "link", "set", inside, "up")
	w.in(id, "link", "set", "lo", "up") // the kernel reports unreachable hosts through it
	// A host is unreachable after three ARP probes. With the default interval of a
	// second, the fault would be over by then.
	w.in(id, "ntable", "change", "name", "arp_cache", "dev", inside, "retrans", "50")
	return exec.Command("ip", "netns", "exec", w.end(id), exe)
}

// linkFault is a reversible fault on a worker's link.
type linkFault struct {
	begin, end func(w *network, id int)
	receives   bool     // packets from Redis still arrive
	delivers   bool     // packets to Redis still arrive
	counts     []string // kernel counters that must rise in the worker's namespace
}

// Counters of a network namespace, as in /proc/net/snmp.
const (
	received        = "Tcp InSegs"
	retransmitted   = "Tcp RetransSegs"
	hostUnreachable = "Icmp InDestUnreachs"
	noRoute         = "Ip OutNoRoutes"
)

const (
	longer     = faultTTL * 3 / 2 // than the TTL
	muchLonger = faultTTL * 4     // long enough to abandon old connections and dial new ones
)

var (
	linkDown = linkFault{
		begin:  func(w *network, id int) { w.ip("link", "set", w.end(id), "down") },
		end:    func(w *network, id int) { w.ip("link", "set", w.end(id), "up") },
		counts: []string{retransmitted, hostUnreachable},
	}
	interfaceDown = linkFault{
		begin:  func(w *network, id int) { w.in(id, "link", "set", inside, "down") },
		end:    func(w *network, id int) { w.in(id, "link", "set", inside, "up") },
		counts: []string{noRoute},
	}
	// A wrong hardware address drops packets in one direction only.
	repliesLost = linkFault{
		begin: func(w *network, id int) {
			w.ip("neigh", "replace", w.address(id), "lladdr", unusedMAC, "dev", w.bridge())
		},
		end:      func(w *network, id int) { w.ip("neigh", "del", w.address(id), "dev", w.bridge()) },
		delivers: true,
		counts:   []string{retransmitted},
	}
	requestsLost = linkFault{
		begin: func(w *network, id int) {
			w.in(id, "neigh", "replace", w.address(0), "lladdr", unusedMAC, "dev", inside)
		},
		end:      func(w *network, id int) { w.in(id, "neigh", "del", w.address(0), "dev", inside) },
		receives: true,
		counts:   []string{retransmitted},
	}
)

// partition applies a fault to the links of the first few workers for a while, and checks
// that it has the intended effect.
func partition(d linkFault, workers int, lasts time.Duration) func(n *nemesis) {
	return func(n *nemesis) {
		hit := n.workers[:workers]
		for _, p := range hit {
			d.begin(n.network, p.id)
		}
		calls := n.calls()
		var before []map[string]int
		for _, p := range hit {
			before = append(before, p.counters(n.t))
		}
		sleep(lasts)
		for i, p := range hit {
			after := p.counters(n.t)
			for _, what := range d.counts {
				require.Greater(n.t, after[what], before[i][what], what)
			}
			require.Equal(n.t, d.receives, after[received] > before[i][received],
				"whether packets arrive from Redis")
		}
		if workers == len(n.workers) {
			require.Equal(n.t, d.delivers, n.calls() > calls, "whether commands reach Redis")
		}
		for _, p := range hit {
			d.end(n.network, p.id)
		}
	}
}

// counters returns the kernel counters of a worker's namespace.
func (p *process) counters(t *testing.T) map[string]int {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/snmp", p.cmd.Process.Pid))
	require.NoError(t, err)
	counts, names := map[string]int{}, []string{}
	for line := range strings.Lines(string(text)) { // lines of names and of values alternate
		fields := strings.Fields(line)
		if len(names) == 0 {
			names = fields
			continue
		}
		for i, name := range names {
			counts[strings.Replace(fields[0], ":", " ", 1)+name], _ = strconv.Atoi(fields[i])
		}
		names = nil
	}
	return counts
}

// calls returns how many scripts the server has run.
func (n *nemesis) calls() int { return n.stat("commandstats", "cmdstat_evalsha:calls=") }

var namespaceCases = []faultCase{
	{
		fault:   "namespaces: the link of one process is down, for more than the TTL",
		network: true, inject: partition(linkDown, 1, longer),
	},
	{
		fault:   "namespaces: all links are down, for four TTLs",
		network: true, inject: partition(linkDown, 3, muchLonger),
	},
	{
		fault:   "namespaces: no process has a network, for four TTLs",
		network: true, inject: partition(interfaceDown, 3, muchLonger),
	},
	{
		fault:   "namespaces: requests arrive, and the replies to all processes are lost",
		network: true, inject: partition(repliesLost, 3, longer),
	},
	{
		fault:   "namespaces: the requests of one process are lost, but it receives others' releases",
		network: true, inject: partition(requestsLost, 1, longer),
	},
}

// The started process must be the worker itself, or signals would reach the wrong one.
func TestNetworkJoinKeepsPID(t *testing.T) {
	needNamespaces(t)
	w := newNetwork(t)
	cmd := w.join(1, "/bin/sleep")
	cmd.Args = append(cmd.Args, "60")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	require.Eventually(t, func() bool {
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", cmd.Process.Pid))
		return err == nil && strings.TrimSpace(string(name)) == "sleep"
	}, 5*time.Second, 10*time.Millisecond)
}
