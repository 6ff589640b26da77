package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/perf/benchmath"

	"github.com/lock/lock"
	"github.com/lock/lock/bench/internal/report"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// pageBlocks generate the blocks of the same names in docs/performance.md.
var pageBlocks = []scenario{
	{"setup", "date, commit, versions and hardware", func(s *env) { s.Text = s.introduction() }},
	{"uncontended", "cost of a free lock", pageUncontended},
	{"latency", "free and contended locks with network latency, and WithLinger", pageLatency},
	{"distinct", "throughput on separate names", pageDistinct},
	{"burst", "overload by simultaneous acquisitions", pageBurst},
	{"processes", "contention table and chart", pageProcesses},
	{"family", "DoAll, semaphores and free read-write locks", pageFamily},
	{"readwrite", "readers and writers in contention", pageReadWrite},
	{"redlock", "Redlock on three nodes", pageRedlock},
	{"faults", "two holders after a flush, restart or failover", pageFaults},
	{"durability", "cost of WithGracePeriod and WithReplicas", pageDurability},
	{"holding", "cost of held locks", pageHolding},
	{"busy", "CPU starvation", func(s *env) { s.leasesKept(upTo(100, s.busy)) }},
	{"capacity", "CPU and network cost per operation", func(s *env) { s.costs() }},
}

func pageUncontended(s *env) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	pairs := max(s.pairs*3/10, 10)
	t := s.Table(fmt.Sprintf("One goroutine, %d paired rounds of %d cycles:", pairs, s.ops),
		"Library", "Time relative to raw", "Time", "Allocations", "Bytes allocated")
	row := func(name string, op, raw func() error) {
		c, heap := s.compare(name, pairs, op, raw), s.allocs(op)
		t.Add(name, ratio(c.time), brief(c.each), fmt.Sprintf("%.0f", heap.count), fmt.Sprintf("%.0f", heap.bytes))
	}
	withDeadline := func(once func(context.Context, string) error) func() error {
		return on(ctx, func(ctx context.Context, name string) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return once(ctx, name)
		})
	}
	raw := on(ctx, rawOn(s.client(true)))
	row("raw (noise check)", raw, raw)
	row(us, on(ctx, s.open(peerOf(us)).once), raw)
	row(usFenced, on(ctx, s.open(peerOf(usFenced)).once), raw)
	rdb := s.client(false)
	once := oursOn(lock.New(rdb, lock.WithTTL(ttl))).once
	row("lock, default client", on(ctx, once), on(ctx, rawOn(rdb)))
	row("lock, default client, 1s deadline", withDeadline(once), withDeadline(rawOn(rdb)))
	for _, p := range slices.Concat(others, []peer{{byGoZero, openGoZero}}) {
		err := try(func() { row(label(p.name), limited(ctx, s.open(p)), raw) })
		if stalled(s.ctx, err) {
			t.Add(label(p.name), "stalled", "", "", "")
			continue
		}
		check(err)
	}
}

func pageDistinct(s *env) {
	runners := []runner{{byHand, rawOn(s.client(true))}}
	for _, p := range append([]peer{peerOf(us), peerOf(usFenced)}, others...) {
		runners = append(runners, runner{p.name, s.open(p).once})
	}
	rates, stalls := s.rates(max(s.rounds/2, 3), runners)
	t := s.Table(fmt.Sprintf("%d goroutines, each locking its own name:", parallelism),
		"Library", "Cycles/s", "Throughput relative to raw")
	for i, r := range runners {
		name := label(r.name)
		if stalls[i] > 0 {
			name += fmt.Sprintf(" (stalled rounds omitted: %d)", stalls[i])
		}
		t.Add(name, fmt.Sprintf("%.0f", median(rates[i]).Center), ratio(ratios(rates[i], rates[0])))
	}
}

func pageProcesses(s *env) {
	peers := []string{us, byFasterPolls, bySlowPolls, byRedsync, byRueidis}
	chart := report.Chart{Run: s.pageRun()}
	for _, name := range peers {
		chart.Series = append(chart.Series, report.Series{Name: label(name)})
	}
	most := slices.Max(s.processes)
	var working []tally // ends as the results for the most processes
	for n := 2; n <= most; n *= 2 {
		working = s.compete(peers, n, contention{Goroutines: 1, Work: time.Millisecond})
		for i, t := range working {
			point := report.Point{Processes: n, Rate: t.rate(), Longest: t.Longest, Starved: t.Starved}
			chart.Series[i].Points = append(chart.Series[i].Points, point)
		}
	}
	const link = "performance/processes.svg"
	path := filepath.Join(filepath.Dir(s.doc), link)
	check(os.MkdirAll(filepath.Dir(path), 0o755))
	check(os.WriteFile(path, must(chart.SVG()), 0o644))
	s.Text = fmt.Sprintf("Processes compete for one lock for %v, holding it for 1ms each time:\n\n"+
		"![Throughput and longest wait by number of processes](%s)", chart.Run, link)

	empty := s.compete(peers, most, contention{Goroutines: 1})
	local := s.compete(peers, 1, contention{Goroutines: parallelism})
	t := s.Table("Cycles per second and longest wait:", "Library",
		fmt.Sprintf("%d processes, 1ms hold", most), fmt.Sprintf("%d processes, no hold", most),
		fmt.Sprintf("%d goroutines in one process, no hold", parallelism))
	for i, name := range peers {
		t.Add(label(name), working[i].brief(), empty[i].brief(), local[i].brief())
	}
}

func pageFamily(s *env) {
	rdb := s.client(true)
	do := func(l *lock.Locker) func() error {
		name := newName()
		return func() error { return l.Do(s.ctx, name, nothing) }
	}
	l := lock.New(rdb, lock.WithTTL(ttl))
	t := s.Table("", "Uncontended operation", "Time relative to `Do` on one lock")
	row := func(name string, op func() error) {
		t.Add(name, ratio(s.compare(name, s.fewerPairs(), op, do(l)).time))
	}
	row("`DoAll`, 3 names", s.doAll(l, 3))
	row("`DoAll`, 100 names", s.doAll(l, 100))
	row("Raw commands, 100 names", s.rawAll(rdb, 100))
	row("Semaphore of 10 permits", do(semaphore.New(rdb, 10, lock.WithTTL(ttl))))
	read, write := rwlock.New(rdb, lock.WithTTL(ttl))
	row("Read lock", do(read))
	row("Write lock", do(write))
}

func pageRedlock(s *env) {
	var nodes []string
	for range 3 {
		nodes = append(nodes, "redis://"+redistest.Start(s, redistest.Redis7).Addr())
	}
	s.url = strings.Join(nodes, ",")
	peers, n := []string{us, usFenced, byRedsync}, min(8, slices.Max(s.processes))
	caption := fmt.Sprintf("Three nodes; the last two columns are for %d competing processes, no hold:", n)
	t := s.Table(caption, "Library", "Uncontended time relative to redsync", "Cycles/s", "Longest wait")
	redsync := on(s.ctx, s.open(peerOf(byRedsync)).once)
	for i, result := range s.compete(peers, n, contention{Goroutines: 1}) {
		c := s.compare(peers[i], s.fewerPairs(), on(s.ctx, s.open(peerOf(peers[i])).once), redsync)
		t.Add(peers[i], ratio(c.time), fmt.Sprintf("%.0f", result.rate()), result.longestWait())
	}
}

func pageHolding(s *env) {
	caption := fmt.Sprintf("One `Locker` holds locks for one TTL of %v; CPU is a share of one core:", s.holdTTL)
	t := s.Table(caption, "Locks", "Lost", "Client CPU", "Redis CPU", "Heap bytes per lock", "Peak goroutines")
	for _, n := range s.locks[len(s.locks)-2:] {
		h := s.inChild(n, s.holdTTL, false)
		t.Add(n, h.Lost, fmt.Sprintf("%.1f%%", 100*h.CPU), fmt.Sprintf("%.1f%%", 100*h.ServerCPU),
			fmt.Sprintf("%.0f", h.Bytes), h.Peak)
	}
}

// pageRun is the length of a contention run. It is longer than in the
// scenarios, so that a long wait can be told from starvation.
func (c config) pageRun() time.Duration { return 3 * c.each }

// compete has n processes contend for one lock with each peer, in random order.
func (s *env) compete(peers []string, n int, k contention) []tally {
	results := make([]tally, len(peers))
	for _, i := range rand.Perm(len(peers)) {
		s.progress("%d processes: %s", n, peers[i])
		k.Name, k.Each = newName(), s.pageRun()
		// A process that starts late also ends late, with fewer competitors.
		k.Start = time.Now().Add(time.Duration(n+4) * 40 * time.Millisecond)
		results[i] = s.inProcesses(n, s.url, contendJob{peers[i], k})
	}
	return results
}

// label returns a peer's name as the docs spell it.
func label(name string) string {
	if strings.HasPrefix(name, byRedislock) {
		return "bsm/" + name
	}
	return name
}

// ratio formats a median and its confidence interval to two decimals.
func ratio(s benchmath.Summary) string { return strings.Replace(interval(s, 2), " - ", "–", 1) }
