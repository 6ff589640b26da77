package load_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/testenv"
)

const (
	processes = 4
	sample    = 100 * time.Millisecond
)

// waiting tracks many waiters that compete for a few names.
type waiting struct {
	names       []atomic.Int32 // current holders of each name
	tenthServed chan struct{}  // closed when a tenth has been served

	served, gaveUp, lost, other, overlaps atomic.Int64
}

// A tenth of the waiters give up while the server is down. All others must be served,
// however long it takes.
func TestManyWaitersThroughRestart(t *testing.T) {
	n, names := size(1_000, 10_000), size(20, 100)
	// The locks must survive the crash, and with the default appendfsync a slow disk could lose them.
	server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes", "--appendfsync", "always")
	admin := server.Client(t)
	before := runtime.NumGoroutine()

	w := &waiting{names: make([]atomic.Int32, names), tenthServed: make(chan struct{})}
	lockers, clients := make([]*lock.Locker, processes), make([]*redis.Client, processes)
	var contenders [processes]contention
	for i := range lockers {
		clients[i] = server.Client(t, contextTimeout)
		clients[i].AddHook(contenders[i].hook())
		lockers[i] = lock.New(clients[i], lock.WithTTL(3*time.Second))
	}
	m := measure(server.Client(t, func(o *redis.Options) { o.MaxRetries = -1 }))
	impatient, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	began := time.Now()
	var all sync.WaitGroup
	for i := range n {
		ctx := t.Context()
		if i%10 == 9 {
			ctx = impatient
		}
		all.Go(func() { w.visit(ctx, lockers[i%processes], i/processes%names, n) })
	}
	<-w.tenthServed
	down := time.Now()
	server.Kill()
	servedBefore := w.served.Load()
	giveUp()
	time.Sleep(500 * time.Millisecond) // the length of the fault
	server.Restart(t)
	up := time.Now()
	all.Wait()
	took := time.Since(began)
	for _, l := range lockers {
		require.NoError(t, l.Wait(within(t, time.Minute)))
	}
	commands, calls := m.stop()
	t.Logf("%s: %d waiters in %d processes on %d names", about(t, admin), n, processes, names)
	t.Logf("server down after %v for %v; all done after %v",
		down.Sub(began).Round(time.Millisecond), up.Sub(down).Round(time.Millisecond), took.Round(time.Millisecond))
	t.Logf("%d served (%d before the fault), %d gave up, %d of the served lost the lock, %d other errors",
		w.served.Load(), servedBefore, w.gaveUp.Load(), w.lost.Load(), w.other.Load())
	t.Logf("%d commands including those in scripts (%.1f per cycle); %d scripts since the restart",
		commands, float64(commands)/float64(w.served.Load()), calls)
	require.EqualValues(t, n, w.served.Load()+w.gaveUp.Load())
	require.Zero(t, w.other.Load())
	require.Zero(t, w.overlaps.Load())
	// There must be no thundering herd: only each process's queue head contends in Redis.
	for i := range contenders {
		require.Equal(t, 1, contenders[i].peak, "concurrent attempts of process %d on one name", i)
	}
	require.Less(t, commands, 10*n)
	require.Empty(t, lockKeys(t, admin))
	for _, rdb := range clients {
		require.NoError(t, rdb.Close())
	}
	eventually(t, "goroutines", func() bool { return runtime.NumGoroutine() <= before+2 }) // admin's connection
}

// visit waits for a lock and holds it briefly.
func (w *waiting) visit(ctx context.Context, l *lock.Locker, name, n int) {
	ran := false
	err := l.Do(ctx, fmt.Sprintf("waiters:%d", name), func(ctx context.Context) error {
		ran = true
		if w.names[name].Add(1) != 1 {
			w.overlaps.Add(1)
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
		}
		w.names[name].Add(-1)
		if w.served.Add(1) == int64(n/10) {
			close(w.tenthServed)
		}
		return nil
	})
	switch {
	case ran && errors.Is(err, lock.ErrLost):
		w.lost.Add(1)
	case ran && err == nil:
	case !ran && errors.Is(err, context.Canceled):
		w.gaveUp.Add(1)
	default:
		w.other.Add(1)
	}
}

// contention counts a client's commands that are trying to acquire the same lock.
type contention struct {
	mu       sync.Mutex
	inFlight map[*attempt]bool
	peak     int
}

type attempt struct {
	key   string
	began time.Time
}

func (c *contention) hook() testenv.Hook {
	c.inFlight = map[*attempt]bool{}
	return func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if args := cmd.Args(); strings.HasPrefix(cmd.Name(), "eval") {
			switch script.NameOf(fmt.Sprint(args[1])) {
			case "set_nx", "acquire", "enter":
				a := &attempt{fmt.Sprint(args[3]), time.Now()}
				c.begin(a)
				defer c.end(a)
			}
		}
		return send()
	}
}

// begin ignores old attempts, because a caller that gets no reply in time retries beside its last one.
func (c *contention) begin(a *attempt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight[a] = true
	n := 0
	for other := range c.inFlight {
		if other.key == a.key && a.began.Sub(other.began) < sched.Timeout/10 {
			n++
		}
	}
	c.peak = max(c.peak, n)
}

func (c *contention) end(a *attempt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.inFlight, a)
}

// meter samples the server's command count. Its own commands are negligible.
type meter struct {
	rdb   *redis.Client
	quit  chan struct{}
	ended chan struct{}

	total, last, calls float64
}

func measure(rdb *redis.Client) *meter {
	m := &meter{rdb: rdb, quit: make(chan struct{}), ended: make(chan struct{})}
	go m.run()
	return m
}

func (m *meter) run() {
	defer close(m.ended)
	tick := time.NewTicker(sample)
	defer tick.Stop()
	for {
		m.poll()
		select {
		case <-tick.C:
		case <-m.quit:
			m.poll()
			return
		}
	}
}

func (m *meter) poll() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	now, err := info(ctx, m.rdb, "stats", "total_commands_processed:")
	if err != nil {
		return // the server is down
	}
	if now < m.last {
		m.last = 0 // a restart reset the counter
	}
	m.total += now - m.last
	m.last = now
	m.calls, _ = info(ctx, m.rdb, "commandstats", "cmdstat_evalsha:calls=")
}

// stop returns the total number of commands, and the number of script calls since the server last started.
func (m *meter) stop() (total, calls int) {
	close(m.quit)
	<-m.ended
	return int(m.total), int(m.calls)
}
