// Package worker is a process that takes locks and records what it sees: see package history.
package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/semaphore"
)

// Config is what a worker does.
type Config struct {
	ID         int
	Addr       string // where the locks are
	Resource   string // where the registers are: a Redis, or a file for SQLite
	Pool       int    // connections; 0: the default
	Names      []string
	Kept       []string      // names that two goroutines more hold for longer
	Keep       time.Duration // how long Kept are held; 0: for up to two TTLs, at random
	KeptTTL    time.Duration // of their leases; 0: TTL
	TTL        time.Duration
	Clock      bool          // fences by the server's clock
	Several    int           // two goroutines more take up to so many of Names at once; 0: none does
	Places     int           // the locks are semaphores with so many; 0: they are locks
	Cluster    bool          // Addr is a node of a Redis Cluster
	Sentinel   string        // Addr lists Sentinels, with commas; this is the name of the primary
	Handoffs   int           // see lock.WithMaxHandoffs; -1: the default
	Goroutines int           // that take locks
	Stay       time.Duration // the longest that one of Names is held
	Plain      bool          // a client without ContextTimeoutEnabled
	Hook       string        // of the client: one of hooks; empty: none
	Breaker    bool          // a circuit breaker that opens now and then
	DB         int           // the database that the locks are in
	Busy       int           // goroutines that compute, on one core
	Seed       uint64
}

// variable holds the Config of a process that is a worker.
const variable = "LOCK_WORKER"

// Main runs the worker that the environment asks for, until standard input ends, and tells whether there was one.
func Main() bool {
	text := os.Getenv(variable)
	if text == "" {
		return false
	}
	var c Config
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		panic(err)
	}
	redis.SetLogger(&logging.VoidLogger{})
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	Run(ctx, c, os.Stdout)
	return true
}

// Longest is the TTL of the leases that last longest.
func (c Config) Longest() time.Duration { return max(c.TTL, c.KeptTTL) }

// Env is the environment variable that makes a process a worker.
func (c Config) Env() string {
	text, err := json.Marshal(c)
	if err != nil {
		panic(err)
	}
	return variable + "=" + string(text)
}

// worker is one process.
type worker struct {
	Config
	rec      *history.Recorder
	locker   *lock.Locker
	register register
	store    *watched
	grants   atomic.Int64
	ops      atomic.Int64
}

// duty is what some goroutines do again and again: take one of the names, and hold it for a while.
type duty struct {
	locker      *lock.Locker
	names       []string
	ttl         time.Duration
	least, most time.Duration // that a name is held
	several     int           // up to so many names are taken at once; 0: one
}

// Run takes locks until ctx ends.
func Run(ctx context.Context, c Config, out io.Writer) {
	rec := history.NewRecorder(c.ID, out)
	rdb := c.client(rec)
	defer rdb.Close()
	if c.Hook != "" {
		rdb.AddHook(hooks[c.Hook])
	}
	if c.Busy > 0 {
		runtime.GOMAXPROCS(1)
	}
	for range c.Busy {
		go compute()
	}
	w := &worker{Config: c, rec: rec}
	var closeRegister func()
	w.register, closeRegister = openRegister(c.Resource)
	defer closeRegister()
	var store lock.Store
	if c.Places > 0 {
		w.store = watch(semaphore.NewStore(rdb, c.Places), rec)
		store = semaphoreStore{w.store}
	} else {
		w.store = watch(lock.NewStore(rdb), rec)
		store = w.store
	}
	opts := []lock.Option{lock.WithTTL(c.TTL), lock.WithFencing(), lock.WithLogger(slog.New(slog.DiscardHandler))}
	if c.Clock {
		opts = append(opts, lock.WithClockFencing())
	}
	if c.Handoffs >= 0 {
		opts = append(opts, lock.WithMaxHandoffs(c.Handoffs))
	}
	w.locker = lock.NewWithStore(store, opts...)
	watched, done := context.WithCancel(context.Background())
	defer done()
	go w.watchStalls(watched)
	var wg sync.WaitGroup
	begin := func(first, goroutines int, d duty) {
		for i := range goroutines {
			rnd := rand.New(rand.NewPCG(c.Seed, uint64(first+i)))
			wg.Go(func() {
				for ctx.Err() == nil {
					if n := 1 + rnd.IntN(max(1, d.several)); n > 1 {
						w.takeSeveral(ctx, rnd, d, n)
					} else {
						w.turn(ctx, rnd, d)
					}
				}
			})
		}
	}
	begin(0, c.Goroutines, duty{locker: w.locker, names: c.Names, ttl: c.TTL, most: c.Stay})
	if c.Several > 0 {
		begin(c.Goroutines+2, 2, duty{locker: w.locker, names: c.Names, ttl: c.TTL, most: c.Stay, several: c.Several})
	}
	if ttl := c.Longest(); len(c.Kept) > 0 {
		begin(c.Goroutines, 2, duty{locker: w.locker.With(lock.WithTTL(ttl)), names: c.Kept, ttl: ttl, least: c.Keep, most: cmp.Or(c.Keep, 2*ttl)})
	}
	wg.Wait()
	end, cancel := context.WithTimeout(context.Background(), 2*c.Longest()+10*time.Second)
	defer cancel()
	if err := w.locker.Wait(end); err != nil {
		panic(fmt.Sprintf("worker %d: something is left: %v", c.ID, err))
	}
}

// watchStalls records when the process could not run for longer than it meant to sleep.
func (w *worker) watchStalls(ctx context.Context) {
	const nap, much = 10 * time.Millisecond, 50 * time.Millisecond
	for ctx.Err() == nil {
		from := history.Now()
		time.Sleep(nap)
		if to := history.Now(); to-from > nap+much {
			w.rec.Add(history.Event{Kind: history.Stalled, Called: from, At: to})
		}
	}
}

func (c *Config) client(rec *history.Recorder) redis.UniversalClient {
	o := &redis.UniversalOptions{
		Addrs: strings.Split(c.Addr, ","), ContextTimeoutEnabled: !c.Plain,
		DialTimeout: 500 * time.Millisecond, MinRetryBackoff: -1,
		PoolSize: c.Pool, MaxActiveConns: c.Pool, PoolTimeout: 100 * time.Millisecond, DB: c.DB,
	}
	if c.Cluster || c.Sentinel != "" { // as docs/clients.md advises, for a silent machine
		o.Dialer, o.DialTimeout = (&net.Dialer{Timeout: o.DialTimeout}).DialContext, 0
		o.ReadTimeout, o.DialerRetries, o.MaxRetries = time.Second, 1, -1
	}
	switch {
	case c.Cluster:
		return redis.NewClusterClient(o.Cluster())
	case c.Sentinel != "":
		o.MasterName = c.Sentinel
		return redis.NewFailoverClient(o.Failover())
	default:
		simple := o.Simple()
		if c.Breaker {
			simple.Limiter = breaker{rec: rec}
		}
		return redis.NewClient(simple)
	}
}

// turn takes a lock once, if it gets it in time.
func (w *worker) turn(ctx context.Context, rnd *rand.Rand, d duty) {
	name := d.names[rnd.IntN(len(d.names))]
	take, waits := d.locker.Acquire, true
	if rnd.IntN(8) == 0 {
		take, waits = d.locker.TryAcquire, false
	}
	waiting, cancel := context.WithTimeout(ctx, time.Duration(rnd.Int64N(int64(4*d.ttl))))
	defer cancel()
	called := history.Now()
	var lk *lock.Lock
	err := sparing(func() (err error) {
		lk, err = take(waiting, name)
		return err
	})
	at := history.Now()
	if err != nil {
		if errors.Is(err, lock.ErrHeld) {
			if waits {
				w.rec.Add(history.Event{Kind: history.GaveUp, Name: name, Called: called, At: at})
			}
		} else {
			w.rec.Add(history.Event{Kind: history.Failed, Name: name, Called: called, At: at, Outcome: err.Error()})
			time.Sleep(time.Duration(rnd.IntN(10)) * time.Millisecond)
		}
		return
	}
	w.hold(ctx, grant{
		Lock: lk, name: w.store.ofPlace(name, int64(lk.Fence())), called: called, at: at, ttl: d.ttl, stay: d.stay(rnd), careless: rnd.IntN(4) == 0,
		release: func() error { return lk.Release(context.Background()) },
	})
}

// stay returns for how long to hold a name.
func (d *duty) stay(rnd *rand.Rand) time.Duration {
	return d.least + time.Duration(rnd.Int64N(int64(d.most-d.least)+1))
}

// takeSeveral takes n of the names at once, if it gets them in time, and holds each for a while.
func (w *worker) takeSeveral(ctx context.Context, rnd *rand.Rand, d duty, n int) {
	names := slices.Clone(d.names)
	rnd.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	waiting, cancel := context.WithTimeout(ctx, 4*d.ttl)
	defer cancel()
	called := history.Now()
	var all lock.Locks
	err := sparing(func() (err error) {
		all, err = d.locker.AcquireAll(waiting, names[:n])
		return err
	})
	at := history.Now()
	if err != nil {
		w.rec.Add(history.Event{Kind: history.Failed, Called: called, At: at, Outcome: err.Error()})
		return
	}
	var holding, done sync.WaitGroup
	holding.Add(n)
	releaseAll := sync.OnceFunc(func() { _ = sparing(func() error { return all.Release(context.Background()) }) })
	together := rnd.IntN(2) == 0
	for _, lk := range all {
		stay := d.stay(rnd)
		done.Go(func() {
			w.hold(ctx, grant{Lock: lk, name: lk.Name(), called: called, at: at, ttl: d.ttl, stay: stay, release: func() error {
				if together { // when all have written that they are about to
					holding.Done()
					holding.Wait()
					releaseAll()
				}
				return lk.Release(context.Background())
			}})
		})
	}
	done.Wait()
}

// grant is a lock that was taken, and what its holder is up to.
type grant struct {
	*lock.Lock
	name       string
	called, at time.Duration // when it was asked for, and granted
	ttl, stay  time.Duration
	careless   bool // the holder does not look whether it has the lock still
	release    func() error
}

// hold raises the register while it has the lock, and gives it up after a while, or when ctx ends.
func (w *worker) hold(ctx context.Context, g grant) {
	lk, name, ttl := g.Lock, g.name, g.ttl
	number := int(w.grants.Add(1))
	event := func(kind history.Kind, deadline time.Time, at time.Duration, outcome string) {
		w.rec.Add(history.Event{
			Kind: kind, Grant: number, Name: name, At: at, Outcome: outcome, TTL: ttl,
			Deadline: history.On(deadline), Fence: int64(lk.Fence()),
		})
	}
	stop := context.AfterFunc(lk.Context(), func() { // before anything is recorded, as that may have to wait
		at := history.Now()
		if errors.Is(context.Cause(lk.Context()), lock.ErrLost) {
			event(history.Lost, lk.Deadline(), at, "")
		}
	})
	defer stop()
	by := w.store.lease(name, int64(lk.Fence()))
	w.rec.Add(history.Event{
		Kind: history.Acquired, Grant: number, Name: name, Called: g.called, At: g.at, TTL: ttl, Sent: by.sent, Lasts: by.lasts, Lease: by.fence,
		Deadline: history.On(lk.Deadline()), Fence: int64(lk.Fence()),
	})
	if value, ok := w.claim(name, lk.Fence()); ok {
		idle := time.NewTimer(g.stay)
		select {
		case <-idle.C:
		case <-lk.Context().Done():
		case <-ctx.Done():
		}
		idle.Stop()
		if g.careless || lk.Valid() { // if the holder does not look, the register has to
			w.write(name, lk.Fence(), value+1)
		}
	}
	event(history.Release, lk.Deadline(), history.Now(), "") // the deadline first: a renewal sent after that instant is not in it
	outcome := ""
	if err := sparing(g.release); err != nil {
		outcome = err.Error()
	}
	event(history.Released, lk.Deadline(), history.Now(), outcome)
}

func (w *worker) claim(name string, f lock.Fence) (value int64, ok bool) {
	e := history.Event{Kind: history.Read, Name: name, Fence: int64(f)}
	outcome := w.operate(e, func(e *history.Event) (outcome string) {
		e.Value, outcome = w.register.claim(context.Background(), name, f)
		value = e.Value
		return outcome
	})
	return value, outcome == history.Accepted
}

func (w *worker) write(name string, f lock.Fence, value int64) {
	e := history.Event{Kind: history.Write, Name: name, Fence: int64(f), Value: value}
	w.operate(e, func(*history.Event) string { return w.register.write(context.Background(), name, f, value) })
}

// operate records an operation before and after.
func (w *worker) operate(e history.Event, do func(e *history.Event) string) (outcome string) {
	e.Op, e.Called = int(w.ops.Add(1)), history.Now()
	e.At, e.Outcome = e.Called, history.Begun
	w.rec.Add(e)
	outcome = do(&e)
	e.At, e.Outcome = history.Now(), outcome
	w.rec.Add(e)
	return outcome
}

// Drift is the allowance that the package documents.
func Drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }
