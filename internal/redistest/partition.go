package redistest

import (
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// isolatedEnv is set in the process that Isolate starts.
const isolatedEnv = "LOCK_REDISTEST_ISOLATED"

func isolated() bool { return os.Getenv(isolatedEnv) != "" }

// networkSetup prepares a new namespace. Routing table 1 drops packets
// silently, whereas a blackhole route would fail a dial at once. The rule for
// local addresses moves back, so that those of Partition can precede it.
const networkSetup = `
ip link set lo up
ip link add sink arp off up type veth peer name unused
ip link set unused up
echo 1 >/proc/sys/net/ipv4/conf/sink/route_localnet
ip route add default dev sink src 127.0.0.1 table 1
ip rule add pref 3 table local
ip rule del pref 0
`

// Isolate runs test, which must be the whole body of t, in a process with a
// network namespace of its own, where it can use [Server.Partition]. It needs
// root, and servers of version 7 or later.
func Isolate(t *testing.T, test func()) {
	t.Helper()
	skipIfShort(t)
	if isolated() {
		test()
		return
	}
	if out, err := exec.Command("unshare", "--net", "sh", "-ec", networkSetup).CombinedOutput(); err != nil {
		Missing(t, fmt.Sprintf("network namespaces need root and apt-get install iproute2: %v: %s", err, out))
	}
	only := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	log := filepath.Join(t.TempDir(), "log")
	args := []string{
		"unshare", "--net", "sh", "-ec", networkSetup + `exec "$@"`, "sh",
		"env", isolatedEnv + "=1", os.Args[0], "-test.v", "-test.run", only,
	}
	flag.Visit(func(f *flag.Flag) { // the package's own flags apply in that process too
		if !strings.HasPrefix(f.Name, "test.") {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	proc, err := startProcess(log, args)
	if err != nil {
		t.Fatal("redistest:", err)
	}
	<-proc.exited
	out, err := os.ReadFile(log)
	t.Logf("\n%s", out)
	switch {
	case err != nil:
		t.Fatal("redistest:", err)
	case !proc.cmd.ProcessState.Success():
		t.FailNow()
	case !strings.Contains(string(out), "--- PASS: "+t.Name()):
		Missing(t, "the test did not run")
	}
}

// Source returns the address from which s connects to others under [Isolate].
// A client that dials from it counts as running on the same machine.
func (s *Server) Source() *net.TCPAddr {
	port, _ := strconv.Atoi(s.arg("--port"))
	return &net.TCPAddr{IP: net.IPv4(127, 1, byte(port>>8), byte(port))}
}

// Partition drops all packets between the machine of s and everything else. The
// server keeps running, and clients that dial from its Source still reach it.
func (s *Server) Partition(tb testing.TB) (heal func()) {
	tb.Helper()
	if !isolated() {
		tb.Fatal("redistest: Partition needs Isolate")
	}
	const pass, drop = " pref 1 table local", " pref 2 table 1"
	from, to := "from "+s.Source().IP.String(), "to "+s.Source().IP.String()
	var rules []string
	for _, port := range s.ports {
		in, out := " dport "+port.number(), " sport "+port.number()
		rules = append(rules, from+in+pass, to+out+pass, in+drop, out+drop)
	}
	rules = append(rules, from+drop, to+drop)
	apply := func(verb string) {
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(verb + strings.Join(rules, "\n"+verb) + "\n")
		if out, err := cmd.CombinedOutput(); err != nil {
			tb.Fatalf("redistest: ip %s: %v: %s", verb, err, out)
		}
	}
	apply("rule add ")
	return func() { apply("rule del ") }
}
