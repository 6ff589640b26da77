package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/bench/internal/fleet"
)

// calibrate returns a fleet with the costs and the round trips of this machine. connect is how many commands a process sends besides those
// for locks.
func (s *scene) calibrate() (f fleet.Fleet, connect float64) {
	f = fleet.Fleet{Processes: 2, Names: 1, Work: time.Millisecond, TTL: ttl, Cost: s.costs(), Place: s.searchTime()}
	one, two := s.realFleet(1, 0), s.realFleet(2, f.Work)
	f.Trip = max(period(one)/2-f.Cost[fleet.Take], 0)
	r := f.Run(two.Took)
	f.Wake = max(period(two)-two.Took/time.Duration(r.Sections), 0)
	connect = max(float64(two.Commands)-two.sum()*float64(r.Total)/float64(r.Sections), 0) / 2
	s.Table("", "round trip, without server time", "more, until a sleeping process works that was given the lock", "server time to search a line, for each in it", "commands to connect").
		Add(brief(f.Trip), brief(f.Wake), f.Place, fmt.Sprintf("%.0f", connect))
	return f, connect
}

// costs measures how long the server is busy with each command.
func (s *scene) costs() (c [fleet.Commands]time.Duration) {
	t := s.Table("Cost per operation on a busy server:",
		"Operation", "Redis CPU", "Client CPU", "Bytes sent", "Bytes received")
	section := func(what string, names int) time.Duration {
		before := s.spent()
		sections := s.crowdOn(names)
		each := s.spent()
		for i := range each {
			each[i] = (each[i] - before[i]) / sections
		}
		t.Add(what, brief(time.Duration(each[0])), brief(time.Duration(each[1])), fmt.Sprintf("%.0f", each[2]), fmt.Sprintf("%.0f", each[3]))
		return time.Duration(each[0])
	}
	free := section("Uncontended cycle", clients) / 2
	c[fleet.Take], c[fleet.Subscribe], c[fleet.Release] = free, free, free
	wanted := section("Contended cycle", clients/4) / 2
	c[fleet.Enter], c[fleet.Look], c[fleet.Give] = wanted, wanted, wanted
	const hold = 2 * time.Second
	h := must(resultOf[held](job{URL: s.url, Hold: &holdJob{Locks: 100 * s.ops, TTL: hold, Hold: hold}}.command(s.ctx)))
	c[fleet.Renew] = time.Duration(1e9 * h.ServerCPU / h.Renewals)
	t.Add("Batched renewal", brief(c[fleet.Renew]), brief(time.Duration(1e9*h.CPU/h.Renewals)), "", "")
	return c
}

const clients = 32 // of a crowd

// crowdOn has clients take and release that many names, each as fast as it can, and returns how often they did. Each has connections of its
// own, as if it were a process.
func (s *scene) crowdOn(names int) (sections float64) {
	name, tallies, errs := newName(), make([]tally, clients), make([]error, clients)
	var wg sync.WaitGroup
	for i := range clients {
		session, k := s.open(peerOf(us)), contention{Name: fmt.Sprint(name, i%names), Goroutines: 1, Each: s.each}
		wg.Go(func() { tallies[i], errs[i] = k.run(s.ctx, session) })
	}
	wg.Wait()
	for i := range clients {
		check(errs[i])
		sections += tallies[i].sum()
	}
	return sections
}

// spent returns what was used so far: nanoseconds of processors by the server and by this process, and bytes that the server has read and written.
func (s *scene) spent() [4]float64 {
	rdb := s.client(true)
	return [4]float64{1e9 * (s.infoNumber(rdb, "cpu", "used_cpu_user") + s.infoNumber(rdb, "cpu", "used_cpu_sys")), float64(cpuTime()),
		s.infoNumber(rdb, "stats", "total_net_input_bytes"), s.infoNumber(rdb, "stats", "total_net_output_bytes")}
}

// searchTime returns how much longer the server looks for a process in line for each that stands in front.
func (s *scene) searchTime() time.Duration {
	const searches, places = 500, 10_000
	rdb, key, place := s.client(true), newName(), strings.Repeat("x", 100)
	check(rdb.RPush(s.ctx, key, slices.Repeat([]any{place}, places)...).Err())
	before := s.spent()
	for range searches {
		_ = rdb.LPos(s.ctx, key, strings.ToUpper(place), redis.LPosArgs{}).Err() // finds nothing, and so sees all
	}
	took := s.spent()[0] - before[0]
	check(rdb.Del(s.ctx, key).Err())
	return time.Duration(took / searches / places)
}

// realFleet has n processes want one lock all the time. Many do not begin at the same instant, so they get more time.
func (s *scene) realFleet(n int, work time.Duration) tally {
	each := s.each * time.Duration(max(n/8, 3))
	return s.inProcesses(n, s.url, contendJob{us, contention{Name: newName(), Goroutines: 1, Each: each, Work: work}})
}

// period is the time from one section to the next.
func period(t tally) time.Duration { return time.Duration(1e9 / t.rate()) }
