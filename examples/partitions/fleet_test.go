package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// roleVariable makes the test binary a worker: the example itself, or one that reports its batches.
const roleVariable = "PARTITIONS_ROLE"

func TestMain(m *testing.M) {
	role := os.Getenv(roleVariable)
	if role == "" {
		testenv.Main(m)
		return
	}
	go func() { // the test keeps this pipe open for as long as it lives
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	if role == "example" {
		main()
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	rdb := redis.NewClient(testenv.Must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	err := run(ctx, rdb, testenv.Must(strconv.Atoi(os.Getenv("PARTITIONS"))), reporting(func(e event) {
		fmt.Println(e.partition, e.offset, e.kind, e.at)
	}))
	if err != nil {
		log.Print(err)
	}
}

// command returns a worker process, which is killed when the test ends.
func command(t *testing.T, role string, server *redistest.Server, partitions string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), testenv.Must(os.Executable()))
	cmd.Env = append(os.Environ(), roleVariable+"="+role, "REDIS_URL=redis://"+server.Addr(), "PARTITIONS="+partitions)
	testenv.Must(cmd.StdinPipe())
	return cmd
}

// An event is the start or the end of a batch.
type event struct {
	worker, partition int
	offset            int64
	kind              string
	at                int64 // in Unix nanoseconds
}

const (
	started     = "started"
	finished    = "finished"
	interrupted = "interrupted"
)

// reporting returns the example's process function, with a call of report before and after it.
func reporting(report func(event)) processFunc {
	return func(ctx context.Context, p int, offset int64) (int64, error) {
		e := event{partition: p, offset: offset, kind: started, at: time.Now().UnixNano()}
		report(e)
		next, err := process(ctx, p, offset)
		e.kind, e.at = finished, time.Now().UnixNano()
		if err != nil {
			e.kind = interrupted
		}
		report(e)
		return next, err
	}
}

// A member is a running worker. Both functions return when it has ended.
type member struct {
	id         int
	stop, kill func()
}

// A fleet starts workers and records their batches.
type fleet struct {
	t          *testing.T
	partitions int
	launch     func(report func(event)) (stop, kill func())
	size       int  // of the workers ever started
	outage     bool // Redis has not been able to save every checkpoint

	mu     sync.Mutex // guards the fields below
	events []event
	latest map[int]event // the last start of each partition
	killed map[int]int64 // when, by worker
}

// newFleet returns a fleet whose batches are checked when the test ends.
func newFleet(t *testing.T, partitions int) *fleet {
	f := &fleet{t: t, partitions: partitions, latest: map[int]event{}, killed: map[int]int64{}}
	t.Cleanup(f.checkBatches)
	return f
}

// processes returns a fleet of real processes.
func processes(t *testing.T, server *redistest.Server, partitions int) *fleet {
	f := newFleet(t, partitions)
	f.launch = func(report func(event)) (stop, kill func()) {
		cmd := command(t, "reporter", server, strconv.Itoa(partitions))
		out := bufio.NewReader(testenv.Must(cmd.StdoutPipe()))
		require.NoError(t, cmd.Start())
		var reader sync.WaitGroup
		reader.Go(func() {
			for e := (event{}); ; report(e) {
				if _, err := fmt.Fscanln(out, &e.partition, &e.offset, &e.kind, &e.at); err != nil {
					_ = cmd.Wait()
					return
				}
			}
		})
		end := func(s os.Signal) { _ = cmd.Process.Signal(s); reader.Wait() }
		return func() { end(syscall.SIGTERM) }, func() { end(os.Kill) }
	}
	return f
}

// goroutines returns a fleet in virtual time.
func goroutines(t *testing.T, w *testenv.World, partitions int) *fleet {
	f := newFleet(t, partitions)
	f.launch = func(report func(event)) (stop, kill func()) {
		ctx, cancel := context.WithCancel(t.Context())
		rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.PoolSize = w.Inline, 250 })
		var worker sync.WaitGroup
		worker.Go(func() { assert.NoError(t, run(ctx, rdb, partitions, reporting(report))) })
		stop = func() { cancel(); worker.Wait() }
		return stop, func() { cancel(); _ = rdb.Close() }
	}
	return f
}

func (f *fleet) start() member {
	id := f.size
	f.size++
	stop, kill := f.launch(func(e event) {
		f.mu.Lock()
		defer f.mu.Unlock()
		e.worker = id
		f.events = append(f.events, e)
		if e.kind == started && e.at > f.latest[e.partition].at {
			f.latest[e.partition] = e
		}
	})
	f.t.Cleanup(stop)
	return member{id, stop, func() {
		kill()
		f.mu.Lock()
		defer f.mu.Unlock()
		f.killed[id] = time.Now().UnixNano()
	}}
}

// awaitBalance waits until each partition has started a new batch in one of the members, and none of them
// has more than its share. It returns the worker of each partition, and how long that took.
func (f *fleet) awaitBalance(members ...member) (owners map[int]int, took time.Duration) {
	f.t.Helper()
	began := time.Now()
	share := (f.partitions + len(members) - 1) / len(members)
	for {
		owners = map[int]int{}
		load := map[int]int{}
		f.mu.Lock()
		for p, e := range f.latest {
			if e.at >= began.UnixNano() && slices.ContainsFunc(members, func(m member) bool { return m.id == e.worker }) {
				owners[p] = e.worker
				load[e.worker]++
			}
		}
		f.mu.Unlock()
		if len(owners) == f.partitions && slices.Max(slices.Collect(maps.Values(load))) <= share {
			return owners, time.Since(began)
		}
		require.Less(f.t, time.Since(began), time.Minute, "partitions by worker: %v", load)
		time.Sleep(50 * time.Millisecond)
	}
}

// checkBatches requires that no two batches of a partition overlap, and that none is skipped.
// Only a kill or an outage may interrupt or repeat one.
func (f *fleet) checkBatches() {
	f.mu.Lock()
	defer f.mu.Unlock()
	slices.SortStableFunc(f.events, func(a, b event) int { return int(a.at - b.at) })
	previous := map[int]event{}
	for _, e := range f.events {
		last, seen := previous[e.partition]
		previous[e.partition] = e
		killedAt, killed := f.killed[last.worker]
		want := last.offset
		switch {
		case e.kind == interrupted:
			_, killed := f.killed[e.worker]
			require.True(f.t, killed || f.outage, "%+v", e)
			continue
		case e.kind != started || !seen:
			continue
		case last.kind == started:
			require.True(f.t, killed && killedAt <= e.at, "two owners: %+v and %+v", last, e)
		case last.kind == finished && (!killed && !f.outage || e.offset != want):
			want++
		}
		require.Equal(f.t, want, e.offset, "%+v follows %+v", e, last)
	}
}
