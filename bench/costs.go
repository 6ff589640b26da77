package main

import (
	"fmt"
	"sync"
	"time"
)

// costClients is the number of clients that keep the server busy.
const costClients = 32

// costs adds a table of the CPU time and network traffic per operation.
func costs(s *env) {
	t := s.Table("Cost per operation on a busy server:",
		"Operation", "Redis CPU", "Client CPU", "Bytes sent", "Bytes received")
	row := func(operation string, names int) {
		before := s.usage()
		cycles := s.saturate(names)
		after := s.usage()
		t.Add(operation,
			brief(time.Duration((after.serverCPU-before.serverCPU)/cycles)),
			brief(time.Duration((after.clientCPU-before.clientCPU)/cycles)),
			fmt.Sprintf("%.0f", (after.sent-before.sent)/cycles),
			fmt.Sprintf("%.0f", (after.received-before.received)/cycles))
	}
	row("Uncontended cycle", costClients)
	row("Contended cycle", costClients/4)
}

// saturate has the clients cycle as fast as they can on the given number of names, and
// returns the number of cycles. Each client has its own connections, like a process.
func (s *env) saturate(names int) (cycles float64) {
	name, tallies, errs := newName(), make([]tally, costClients), make([]error, costClients)
	var wg sync.WaitGroup
	for i := range costClients {
		session := s.open(peerOf(us))
		k := contention{Name: fmt.Sprint(name, i%names), Goroutines: 1, Each: s.run / 3}
		wg.Go(func() { tallies[i], errs[i] = k.run(s.ctx, session) })
	}
	wg.Wait()
	for i := range costClients {
		check(errs[i])
		cycles += float64(tallies[i].Cycles)
	}
	return cycles
}

// usage holds cumulative resource counters.
type usage struct {
	serverCPU, clientCPU float64 // nanoseconds
	sent, received       float64 // bytes, from the clients' side
}

func (s *env) usage() usage {
	rdb := s.client(true)
	return usage{
		serverCPU: 1e9 * s.serverCPU(rdb),
		clientCPU: float64(cpuTime()),
		sent:      s.infoNumber(rdb, "stats", "total_net_input_bytes"),
		received:  s.infoNumber(rdb, "stats", "total_net_output_bytes"),
	}
}
