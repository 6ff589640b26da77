//go:build unix

package lockcron_test

// These tests run schedulers in processes of their own, on a real Redis. Their sleeps are the lengths of faults.

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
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
	"github.com/lock/lock/lockcron"
)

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
	options := []gocron.SchedulerOption{gocron.WithDistributedLocker(lockcron.Locker(l))}
	if p.Limit > 0 {
		options = append(options, gocron.WithLimitConcurrentJobs(p.Limit, gocron.LimitModeWait))
	}
	s, err := gocron.NewScheduler(options...)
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

// A fleet is several processes with one plan.
type fleet struct {
	t         *testing.T
	processes []*exec.Cmd
	inputs    []io.WriteCloser
	logs      []*strings.Builder
	lines     chan string // of all processes
	readers   sync.WaitGroup
	runs      map[string]int // by job, as far as await has read
}

// startFleet returns when all processes are ready.
func startFleet(t *testing.T, size int, p plan) *fleet {
	f := &fleet{t: t, lines: make(chan string, 4*size*p.Jobs+100), runs: map[string]int{}}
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
	due := []time.Time{time.Now().Add(3 * time.Second).Truncate(time.Second)}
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
	for _, late := range []time.Duration{1500 * time.Millisecond, 10 * time.Second} {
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
			require.Equal(t, 1, strings.Count(f.logs[0].String(), skippedLate))
		})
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
