package main

import (
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// onCluster compares a cluster of three primaries with one server on the same machine.
func onCluster(s *scene) {
	s.Title = "Redis Cluster: three primaries beside one server"
	s.Text = fmt.Sprintf("All servers are on this machine and share its cores, so three are no faster than one here: what counts is that a cluster costs nothing "+
		"beyond what raw commands on it cost. Throughput of %d goroutines on distinct names in %d rounds, in random order; then one goroutine, in pairs of rounds.", crowd, s.rounds)
	one := s.client(true)
	three := redistest.StartCluster(s, redistest.Redis7, 3).Client(s, func(o *redis.ClusterOptions) { o.ContextTimeoutEnabled = true })
	rawOne, rawThree := runner{"raw, one server", rawOn(one)}, runner{"raw, three primaries", rawOn(three)}
	lockOne, lockThree := runner{"lock, one server", oursOn(lock.New(one)).once}, runner{"lock, three primaries", oursOn(lock.New(three)).once}
	fenced := runner{"lock, fencing, three primaries", oursOn(lock.New(three, lock.WithFencing())).once}
	s.throughput([]runner{rawOne, rawThree, lockOne, lockThree, fenced}, func([][]float64) int { return 1 })
	t := s.Table("One goroutine:", "", "time", "CPU time", "time")
	for _, pair := range [][2]runner{{rawThree, rawOne}, {lockThree, lockOne}, {lockThree, rawThree}} {
		name := pair[0].name + " / " + pair[1].name
		c := s.compare(name, max(s.pairs/4, 10), on(s.ctx, pair[0].once), on(s.ctx, pair[1].once))
		t.Add(name, interval(c.time, 3), interval(c.cpu, 2), brief(c.each))
	}
}
