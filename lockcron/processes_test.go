//go:build unix

package lockcron_test

// These tests run schedulers in processes of their own, on a real Redis. Their sleeps are the lengths of faults.

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/lockcron"
)

var timed = flag.Bool("timed", false, "also run the tests that need a quiet machine")

// planEnv makes TestSchedulerProcess run a scheduler. Its value is a plan in JSON.
const planEnv = "LOCKCRON_PLAN"

// A plan describes the jobs of a process. They are named by their numbers.
type plan struct {
	Addr    string
	TTL     time.Duration
	Jobs    int
	Limit   uint   // on concurrent jobs; zero for none
	Long    bool   // a job runs until the shutdown
	Waiting string // the name of another lock, for which the process waits throughout
	Calls   bool   // it also calls Do 20 times a second, and logs each call that fails within a second
}

// TestSchedulerProcess is the process of a fleet. It reads the times at which its jobs are due, and then
// runs until its input ends. It prints "ready", and "ran" or "skipped" with the job's name for each run.
func TestSchedulerProcess(t *testing.T) {
	var p plan
	if json.Unmarshal([]byte(os.Getenv(planEnv)), &p) != nil {
		t.Skip("only for other tests to run")
	}
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	l := lock.New(redis.NewClient(&redis.Options{Addr: p.Addr}), lock.WithTTL(p.TTL))
	if p.Waiting != "" {
		go func() {
			_, err := l.Acquire(ctx, p.Waiting)
			assert.ErrorIs(t, err, context.Canceled)
		}()
	}
	if p.Calls {
		debug.SetGCPercent(100) // as in a user's process
		go keepCalling(ctx, l.With(lock.WithMaxWait(time.Second)))
	}
	var options []gocron.SchedulerOption
	if p.Limit > 0 {
		options = append(options, gocron.WithLimitConcurrentJobs(p.Limit, gocron.LimitModeWait))
	}
	s, err := lockcron.NewScheduler(l, options...)
	require.NoError(t, err)
	fmt.Println("ready")
	var due []time.Time
	require.NoError(t, json.NewDecoder(os.Stdin).Decode(&due))
	for job := range p.Jobs {
		task := gocron.NewTask(func() {
			if fmt.Println("ran", job); p.Long {
				<-ctx.Done()
			}
		})
		skipped := gocron.AfterLockError(func(uuid.UUID, string, error) { fmt.Println("skipped", job) })
		_, err := s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartDateTimes(due...)), task,
			gocron.WithName(fmt.Sprint(job)), gocron.WithEventListeners(skipped))
		require.NoError(t, err)
	}
	s.Start()
	_, err = io.Copy(io.Discard, os.Stdin)
	require.NoError(t, err)
	shutDown()
	require.NoError(t, s.Shutdown())
}

func keepCalling(ctx context.Context, l *lock.Locker) {
	for range time.Tick(50 * time.Millisecond) {
		go func() {
			if err := l.Do(ctx, uuid.NewString(), func(context.Context) error { return nil }); err != nil && ctx.Err() == nil {
				fmt.Fprintln(os.Stderr, "call failed:", err)
			}
		}()
	}
}

// A fleet is several processes with one plan.
type fleet struct {
	t         *testing.T
	processes []*exec.Cmd
	inputs    []io.WriteCloser
	logs      []*strings.Builder
	lines     chan string // of all processes
	readers   sync.WaitGroup
	runs      map[string]int // by job, as far as await has read
	lead      time.Duration  // the time in which the processes add their jobs
}

// startFleet returns when all processes are ready.
func startFleet(t *testing.T, size int, p plan) *fleet {
	f := &fleet{t: t, lines: make(chan string, 4*size*p.Jobs+100), runs: map[string]int{}, lead: 3 * time.Second}
	text, err := json.Marshal(p)
	require.NoError(t, err)
	for range size {
		c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestSchedulerProcess$")
		log := new(strings.Builder)
		c.Env, c.Stderr = append(os.Environ(), planEnv+"="+string(text)), log
		in, err := c.StdinPipe()
		require.NoError(t, err)
		out, err := c.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, c.Start())
		f.processes, f.inputs, f.logs = append(f.processes, c), append(f.inputs, in), append(f.logs, log)
		f.readers.Go(func() {
			for lines := bufio.NewScanner(out); lines.Scan(); {
				f.lines <- lines.Text()
			}
		})
	}
	f.await(size)
	return f
}

// schedule makes the jobs due soon, and again after each of the given times. It returns the first due time.
func (f *fleet) schedule(again ...time.Duration) time.Time {
	due := []time.Time{time.Now().Add(f.lead).Truncate(time.Second)}
	for _, d := range again {
		due = append(due, due[0].Add(d))
	}
	for _, in := range f.inputs {
		require.NoError(f.t, json.NewEncoder(in).Encode(due))
	}
	return due[0]
}

// await reads n lines, and counts the runs among them.
func (f *fleet) await(n int) {
	for range n {
		select {
		case line := <-f.lines:
			require.Regexp(f.t, "^(ready|ran|skipped)", line)
			if job, ok := strings.CutPrefix(line, "ran "); ok {
				f.runs[job]++
			}
		case <-time.After(2 * time.Minute):
			require.FailNow(f.t, "the processes have gone silent", "runs: %v", f.runs)
		}
	}
}

// shutDown requires that every scheduler stops within gocron's default timeout.
func (f *fleet) shutDown() {
	for _, in := range f.inputs {
		require.NoError(f.t, in.Close())
	}
	f.readers.Wait()
	close(f.lines)
	var rest []string
	for line := range f.lines {
		rest = append(rest, line)
	}
	for _, c := range f.processes {
		require.NoError(f.t, c.Wait(), strings.Join(rest, "\n"))
	}
}

// requireOneRunEach shuts the fleet down, and requires that each of its jobs has run once.
func (f *fleet) requireOneRunEach(jobs int) {
	f.shutDown()
	want := map[string]int{}
	for job := range jobs {
		want[fmt.Sprint(job)] = 1
	}
	require.Equal(f.t, want, f.runs)
}

func TestStalledProcessRepeatsNoRun(t *testing.T) {
	for _, late := range []time.Duration{1500 * time.Millisecond, 20 * time.Second} {
		t.Run(late.String(), func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Redis7)
			f := startFleet(t, 2, plan{Addr: server.Addr(), TTL: 10 * time.Second, Jobs: 1})
			due := f.schedule()
			time.Sleep(time.Until(due) - 200*time.Millisecond)
			require.NoError(t, f.processes[0].Process.Signal(syscall.SIGSTOP))
			f.await(1)
			time.Sleep(time.Until(due.Add(late)))
			require.NoError(t, f.processes[0].Process.Signal(syscall.SIGCONT))
			f.await(1)
			f.requireOneRunEach(1)
			require.Empty(t, f.logs[0].String())
		})
	}
}

// The TTL is long, because the race detector can stall these processes for longer than the default.
func TestManyJobsAtOneTickRunOnce(t *testing.T) {
	testenv.SkipIfShort(t, "it keeps the machine busy")
	const size, jobs = 3, 10000
	f := startFleet(t, size, plan{Addr: redistest.Start(t, redistest.Redis7).Addr(), TTL: 5 * time.Minute, Jobs: jobs})
	f.lead = 15 * time.Second
	f.schedule(time.Hour)
	f.await(size * jobs)
	f.requireOneRunEach(jobs)
}

// One process has 3,000 jobs at one tick, with and without a stall of 9 s.
func TestStallAddsNoLoad(t *testing.T) {
	testenv.SkipIfShort(t, "it keeps the machine busy")
	const jobs = 3000
	measure := func(stall bool) (checks int, memory int64) {
		proxy := redistest.ProxyTo(t, redistest.Start(t, redistest.Redis7).Addr())
		f := startFleet(t, 1, plan{Addr: proxy.Listen(t), TTL: 10 * time.Second, Jobs: jobs, Calls: true})
		f.lead = 8 * time.Second
		if due := f.schedule(time.Hour); stall {
			time.Sleep(time.Until(due) - 200*time.Millisecond)
			require.NoError(t, f.processes[0].Process.Signal(syscall.SIGSTOP))
			time.Sleep(9 * time.Second)
			require.NoError(t, f.processes[0].Process.Signal(syscall.SIGCONT))
		}
		f.await(jobs)
		f.requireOneRunEach(jobs)
		if *timed { // one call can be in flight when the stall begins
			require.LessOrEqual(t, strings.Count(f.logs[0].String(), "call failed"), 1, f.logs[0])
		}
		return proxy.Count(isCheck), int64(f.processes[0].ProcessState.SysUsage().(*syscall.Rusage).Maxrss)
	}
	_, healthy := measure(false)
	checks, stalled := measure(true)
	t.Logf("memory after a stall: %.2f times that without one", float64(stalled)/float64(healthy))
	require.Zero(t, checks)
	if *timed {
		require.LessOrEqual(t, stalled, healthy*3/2)
	}
}

func TestOutageRepeatsNoRunUnderLimit(t *testing.T) {
	for name, c := range map[string]struct {
		restart bool
		lasts   time.Duration
	}{
		"restart":     {true, 3 * time.Second},
		"short stall": {false, 3 * time.Second},
		"long stall":  {false, 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes")
			f := startFleet(t, 3, plan{Addr: server.Addr(), TTL: 10 * time.Second, Jobs: 10, Limit: 2})
			begin, end := server.Pause, server.Resume
			if c.restart {
				begin, end = server.Kill, func() { server.Restart(t) }
			}
			time.Sleep(time.Until(f.schedule()) - 200*time.Millisecond)
			begin()
			time.Sleep(c.lasts)
			end()
			f.await(3 * 10)
			f.requireOneRunEach(10)
		})
	}
}

// The jobs lose their locks in the outage, and are due again early in it. Each process's subscriber
// has been failing since the outage began, because of the other lock.
func TestRunAfterLongOutageDoesNotOverlap(t *testing.T) {
	t.Parallel()
	const size, jobs = 3, 60
	server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes", "--appendfsync", "always")
	_, err := lock.New(server.Client(t)).TryClaim(t.Context(), "other", "", time.Hour)
	require.NoError(t, err)
	f := startFleet(t, size, plan{Addr: server.Addr(), TTL: 10 * time.Second, Jobs: jobs, Long: true, Waiting: "other"})
	f.schedule(5 * time.Second)
	f.await(size * jobs)
	server.Kill()
	time.Sleep(15 * time.Second)
	server.Restart(t)
	f.await(size * jobs)
	f.requireOneRunEach(jobs)
}

func TestShutdownEndsRetriesOfMark(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	proxy := redistest.ProxyTo(t, server.Addr())
	marking := proxy.On(isMark, redistest.HoldRequest())
	f := startFleet(t, 1, plan{Addr: proxy.Listen(t), TTL: 30 * time.Second, Jobs: 1})
	f.schedule()
	marking.Wait(t, 1)
	server.Kill()
	proxy.RefuseAll()
	f.shutDown()
	require.Contains(t, f.logs[0].String(), "cannot mark")
}
