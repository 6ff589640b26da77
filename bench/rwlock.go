package main

import (
	"fmt"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/rwlock"
)

// The sides of a read-write lock, as peers.
var (
	readPeer  = peer{"read side", onSide(true)}
	writePeer = peer{"write side", onSide(false)}
)

func onSide(reads bool) func(string, bool) *session {
	return func(url string, contextTimeout bool) *session {
		rdb := goRedis(url, contextTimeout)
		read, l := rwlock.New(rdb, lock.WithTTL(ttl))
		if reads {
			l = read
		}
		return oursOn(l, rdb)
	}
}

// readWrite has ten readers and two writers compete for a read-write lock, and
// for a plain one.
func readWrite(s *env) {
	const readers, writers = 10, 2
	t := s.Table(fmt.Sprintf("Cycles per second and longest wait of %d readers and %d writers that never pause, "+
		"with a 1ms hold. Each writer is a process:", readers, writers), "Readers are", "Lock", "Readers", "Writers")
	for _, row := range []struct {
		layout, lock   string
		processes      int
		reader, writer string
	}{
		{"processes", "read-write", readers, readPeer.name, writePeer.name},
		{"processes", "plain", readers, us, us},
		{"goroutines", "read-write", 1, readPeer.name, writePeer.name},
		{"goroutines", "plain", 1, us, us},
	} {
		write := contention{
			Name: newName(), Goroutines: 1, Each: s.run, Work: time.Millisecond,
			Start: time.Now().Add(600 * time.Millisecond),
		}
		read := write
		read.Goroutines, read.Shared = readers/row.processes, row.reader == readPeer.name
		var reads tally
		var readErr error
		var wg sync.WaitGroup
		wg.Go(func() {
			readErr = try(func() { reads = s.inProcesses(row.processes, s.url, contendJob{row.reader, read}) })
		})
		writes := s.inProcesses(writers, s.url, contendJob{row.writer, write})
		wg.Wait()
		check(readErr)
		t.Add(row.layout, row.lock, reads.brief(), writes.brief())
	}
}
