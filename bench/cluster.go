package main

import (
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// onCluster compares a cluster of three primaries with one server on the same machine.
func onCluster(s *env) {
	s.Title = "Redis Cluster: three primaries compared with one server"
	s.Text = fmt.Sprintf("All servers share this machine's cores, so three are no faster than one. "+
		"What matters is whether a cluster costs the lock more than it costs raw commands. "+
		"The tables show the throughput of %d goroutines on distinct names, in %d rounds in random order, "+
		"and then one goroutine in paired rounds.", parallelism, s.rounds)
	one := s.client(true)
	three := redistest.StartCluster(s, redistest.Redis7, 3).Client(s, func(o *redis.ClusterOptions) {
		o.ContextTimeoutEnabled = true
	})
	rawOne, rawThree := runner{"raw, one server", rawOn(one)}, runner{"raw, three primaries", rawOn(three)}
	lockOne := runner{"lock, one server", oursOn(lock.New(one)).once}
	lockThree := runner{"lock, three primaries", oursOn(lock.New(three)).once}
	fenced := runner{"lock, fencing, three primaries", oursOn(lock.New(three, lock.WithFencing())).once}
	s.throughput([]runner{rawOne, rawThree, lockOne, lockThree, fenced}, func([][]float64) int { return 1 })
	t := s.Table("One goroutine:", "", "time", "CPU time", "time")
	for _, pair := range [][2]runner{{rawThree, rawOne}, {lockThree, lockOne}, {lockThree, rawThree}} {
		name := pair[0].name + " / " + pair[1].name
		c := s.compare(name, max(s.pairs/4, 10), on(s.ctx, pair[0].once), on(s.ctx, pair[1].once))
		t.Add(name, interval(c.time, 3), interval(c.cpu, 2), brief(c.each))
	}
}
