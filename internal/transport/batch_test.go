package transport_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

// batchEnv is a Batcher behind a fault proxy.
type batchEnv struct {
	*transport.Batcher
	rdb   *redis.Client
	mini  *miniredis.Miniredis
	proxy *redistest.Proxy
}

func newBatchEnv(t *testing.T, opt func(o *redis.Options)) *batchEnv {
	t.Helper()
	c := &batchEnv{mini: redistest.Mini(t)}
	c.proxy = redistest.ProxyMini(t, c.mini)
	c.rdb = c.proxy.Client(t, opt)
	c.Batcher = transport.NewBatcher(transport.New(c.rdb))
	return c
}

// withBatchEnv runs f in virtual time, with each kind of client.
func withBatchEnv(t *testing.T, f func(t *testing.T, c *batchEnv)) {
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newBatchEnv(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })
				f(t, c)
				c.proxy.Heal()
				time.Sleep(10 * time.Second) // lets abandoned workers finish
			})
		})
	}
}

const many = 100

// each sends n commands at the same time, and returns how they ended.
func (c *batchEnv) each(ctx context.Context, n int, command func(i int) []any) []error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = c.Process(ctx, message(ctx, command(i)...), 0) })
	}
	wg.Wait()
	return errs
}

// warmUp opens connections and discards broken ones.
func (c *batchEnv) warmUp() {
	for range 10 {
		c.each(context.Background(), many, set)
	}
}

func set(i int) []any { return []any{"set", fmt.Sprint("k", i), i} }

func TestBatchAbandonedDuringDial(t *testing.T) {
	for _, inline := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			gate := make(chan struct{})
			c := newBatchEnv(t, func(o *redis.Options) {
				o.ContextTimeoutEnabled = inline
				dial := o.Dialer
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					<-gate
					return dial(context.WithoutCancel(ctx), network, addr)
				}
			})
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			for _, err := range c.each(ctx, many, set) {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
			close(gate)
			time.Sleep(10 * time.Second)
			require.Empty(t, c.mini.Keys())
		})
	}
}

func TestBatchSharesRoundTrips(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		c.proxy.Latency(100 * time.Millisecond)
		c.warmUp()
		start := time.Now()
		for _, err := range c.each(t.Context(), many, set) {
			require.NoError(t, err)
		}
		require.Less(t, time.Since(start), 110*time.Millisecond)
		for i := range many {
			c.mini.CheckGet(t, fmt.Sprint("k", i), fmt.Sprint(i))
		}
	})
}

func TestBatchSeparatesReplies(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		c.mini.Lpush("k50", "x")
		errs := c.each(t.Context(), many, func(i int) []any { return []any{"incrby", fmt.Sprint("k", i), i} })
		for i, err := range errs {
			if i == 50 {
				require.True(t, transport.HasCode(err, "WRONGTYPE"))
				continue
			}
			require.NoError(t, err)
			c.mini.CheckGet(t, fmt.Sprint("k", i), fmt.Sprint(i))
		}
	})
}

// losePipelines sends as many pipelines as may be in flight at once, and drops
// their replies. wait returns once their commands have failed.
func (c *batchEnv) losePipelines(t *testing.T) (wait func()) {
	t.Helper()
	c.warmUp()
	synctest.Wait()
	c.QueueAll()()
	c.proxy.On(redistest.Arg("lost"), redistest.SwallowReply())
	var lost sync.WaitGroup
	for range 2 {
		lost.Go(func() {
			start := time.Now()
			errs := c.each(t.Context(), 1, func(int) []any { return []any{"set", "lost", 1} })
			require.Equal(t, transport.Unknown, transport.ClassOf(errs[0]))
			require.LessOrEqual(t, time.Since(start), sched.Timeout)
		})
		synctest.Wait()
	}
	return lost.Wait
}

func TestBatchUnansweredDoesNotBlockQueue(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		defer c.losePipelines(t)()
		start := time.Now()
		for _, err := range c.each(t.Context(), many, set) {
			require.NoError(t, err)
		}
		require.Less(t, time.Since(start), 10*time.Millisecond)
	})
}

func TestBatchObeysContext(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		c.each(t.Context(), many, set)
		c.proxy.Silence()
		waiting, stop := context.WithCancel(t.Context())
		var held sync.WaitGroup
		held.Go(func() { c.each(waiting, many, set) })
		synctest.Wait()
		var late sync.WaitGroup
		late.Go(func() { // in the queue, once four pipelines are on their way
			time.Sleep(10 * time.Millisecond)
			for i := range 4 {
				held.Go(func() { c.each(waiting, 1, func(int) []any { return set(200 + i) }) })
				time.Sleep(10 * time.Millisecond)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			defer cancel()
			start := time.Now()
			err := c.each(ctx, 1, func(int) []any { return []any{"set", "late", 1} })[0]
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, transport.Retryable, transport.ClassOf(err), "it was not sent")
			require.Equal(t, 10*time.Millisecond, time.Since(start))
		})
		late.Wait()
		start := time.Now()
		stop()
		held.Wait()
		require.LessOrEqual(t, time.Since(start), sched.Timeout, "those that are sent by themselves are the last")
		c.proxy.Heal()
		time.Sleep(10 * time.Second) // whatever was sent has come by now
		require.False(t, c.mini.Exists("late"))
	})
}

func TestBatchClassifiesFailures(t *testing.T) {
	for name, f := range map[string]struct {
		make  func(c *batchEnv)
		class transport.Class
	}{
		"replies are lost": {func(c *batchEnv) {
			c.proxy.On(redistest.Cmd("set"), redistest.DropReply())
		}, transport.Unknown},
		"no connection": {func(c *batchEnv) {
			c.proxy.Cut()
			c.proxy.RefuseAll()
			c.warmUp()
		}, transport.Retryable},
		"a wrong password": {func(c *batchEnv) {
			c.proxy.Cut()
			c.mini.RequireAuth("secret")
			c.warmUp()
		}, transport.Permanent},
		"no reply": {func(c *batchEnv) { c.proxy.Silence() }, transport.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			withBatchEnv(t, func(t *testing.T, c *batchEnv) {
				c.each(t.Context(), many, set)
				f.make(c)
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				start := time.Now()
				classes := map[transport.Class]int{}
				for _, err := range c.each(ctx, many, set) {
					classes[transport.ClassOf(err)]++
				}
				require.LessOrEqual(t, time.Since(start), 520*time.Millisecond)
				require.Zero(t, classes[transport.Done])
				// A pipeline that was still waiting for a connection was not sent.
				if f.class == transport.Unknown {
					classes[transport.Unknown] += classes[transport.Retryable]
				}
				require.Greater(t, classes[f.class], many*9/10, "%v", classes)
				if f.class != transport.Unknown {
					require.LessOrEqual(t, classes[transport.Unknown], 2*runtime.GOMAXPROCS(0),
						"of those that are sent by themselves: %v", classes)
				}
				c.proxy.Heal()
			})
		})
	}
}

func TestBatchSendsAtMostOnce(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		c.proxy.On(redistest.Cmd("set"), redistest.DropReply())
		for _, err := range c.each(t.Context(), many, set) {
			require.Error(t, err)
			require.False(t, errors.Is(err, transport.ErrNil))
		}
		for i := range many {
			require.LessOrEqual(t, c.proxy.Count(redistest.Arg(fmt.Sprint("k", i))), 1)
		}
	})
}

func TestBatchUnansweredDoesNotBlockLaterCommands(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		defer c.losePipelines(t)()
		time.Sleep(10 * time.Millisecond) // slowAfter passes while the queue is empty
		start := time.Now()
		for _, err := range c.each(t.Context(), many, func(i int) []any { return set(many + i) }) {
			require.NoError(t, err)
		}
		require.Less(t, time.Since(start), 10*time.Millisecond)
	})
}

func TestBatchOverlapsSlowRoundTrips(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		c.proxy.Latency(100 * time.Millisecond)
		c.warmUp()
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { c.each(t.Context(), 2*runtime.GOMAXPROCS(0)+1, set) })
		time.Sleep(10 * time.Millisecond)
		start := time.Now()
		for _, err := range c.each(t.Context(), 1, func(int) []any { return set(500) }) {
			require.NoError(t, err)
		}
		require.Less(t, time.Since(start), 110*time.Millisecond)
	})
}

// Four pipelines lose their replies. go-redis keeps reading until its
// ReadTimeout, which may be unlimited.
func TestBatchAbandonedDoesNotBlockQueue(t *testing.T) {
	for name, opt := range map[string]func(o *redis.Options){
		"five seconds": func(*redis.Options) {},
		"for ever":     func(o *redis.Options) { o.ReadTimeout = -1 },
		"no deadlines": func(o *redis.Options) { o.ReadTimeout, o.ContextTimeoutEnabled = -2, true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newBatchEnv(t, opt)
				c.warmUp()
				for k := range 4 {
					c.proxy.On(redistest.Arg(fmt.Sprint("lost", k)), redistest.SwallowReply()).Times(1)
				}
				c.proxy.On(redistest.Arg("slow"), redistest.DelayReply(50*time.Millisecond))
				var w sync.WaitGroup
				w.Go(func() {
					c.each(t.Context(), 2*runtime.GOMAXPROCS(0), func(int) []any { return []any{"set", "slow", 1} })
				}) // forces later commands into batches
				time.Sleep(time.Millisecond)
				for k := range 4 {
					w.Go(func() {
						c.each(t.Context(), 1, func(int) []any { return []any{"set", fmt.Sprint("lost", k), 1} })
					})
					time.Sleep(time.Millisecond / 2)
				}
				w.Wait()
				time.Sleep(time.Second)
				for _, err := range c.each(t.Context(), many, set) {
					require.NoError(t, err)
				}
				c.proxy.Cut() // frees what hangs
				time.Sleep(10 * time.Second)
			})
		})
	}
}

// tracing is a hook that reads the arguments before they are sent, as those of
// OpenTelemetry do.
type tracing struct{ ends *atomic.Bool } // if set, the hook calls runtime.Goexit

func (tracing) DialHook(next redis.DialHook) redis.DialHook { return next }

func (tracing) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		_ = cmd.Args()
		return next(ctx, cmd)
	}
}

func (h tracing) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			_ = cmd.Args()
		}
		if h.ends != nil && h.ends.Load() {
			runtime.Goexit()
		}
		return next(ctx, cmds)
	}
}

func TestBatchAuthFailureWithTracingHook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newBatchEnv(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.Password = true, "wrong" })
		c.mini.RequireAuth("secret")
		c.rdb.AddHook(tracing{})
		for _, err := range c.each(t.Context(), many, set) {
			require.Equal(t, transport.Permanent, transport.ClassOf(err), "%v", err)
		}
	})
}

func TestBatchSurvivesGoexitInHook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newBatchEnv(t, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
		var ends atomic.Bool
		c.rdb.AddHook(tracing{ends: &ends})
		ends.Store(true)
		for _, err := range c.each(t.Context(), many, set) {
			if err != nil {
				require.Equal(t, transport.Retryable, transport.ClassOf(err),
					"the arguments were read, but not written")
			}
		}
		ends.Store(false)
		for _, err := range c.each(t.Context(), many, set) {
			require.NoError(t, err)
		}
	})
}

// Commands withdrawn while their pipeline waits for a connection are not sent.
// The others succeed.
func TestBatchPartlyWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		c := newBatchEnv(t, func(o *redis.Options) {
			dial := o.Dialer
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				<-gate
				return dial(ctx, network, addr)
			}
		})
		time.AfterFunc(200*time.Millisecond, func() { close(gate) })
		var all sync.WaitGroup
		for i := range many {
			all.Go(func() {
				// 10 ms, or a second.
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+i%2*99)*10*time.Millisecond)
				defer cancel()
				err := c.Process(ctx, setNX(fmt.Sprint("k", i)), 0)
				if i%2 == 0 {
					require.Equal(t, transport.Retryable, transport.ClassOf(err))
				} else {
					require.NoError(t, err)
				}
				require.Equal(t, i%2 == 1, c.mini.Exists(fmt.Sprint("k", i)))
			})
		}
		all.Wait()
		time.Sleep(10 * time.Second)
		require.Len(t, c.mini.Keys(), many/2)
	})
}

func TestBatchLostReplyIsUnknown(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		c.warmUp()
		c.mini.FlushAll()
		c.proxy.On(redistest.Cmd("set"), redistest.SwallowReply())
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		ran := 0
		for i, err := range c.each(ctx, many, set) {
			if c.mini.Exists(fmt.Sprint("k", i)) {
				ran++
				require.Equal(t, transport.Unknown, transport.ClassOf(err), i)
			}
		}
		require.Greater(t, ran, 2*runtime.GOMAXPROCS(0), "also in a pipeline")
	})
}

// pipelines is a hook that records each pipeline.
type pipelines struct {
	mu   sync.Mutex
	sent [][]redis.Cmder
}

func (p *pipelines) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p *pipelines) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (p *pipelines) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		p.mu.Lock()
		p.sent = append(p.sent, cmds)
		p.mu.Unlock()
		return next(ctx, cmds)
	}
}

func TestBatchPerClusterPrimary(t *testing.T) {
	rdb, seen := redistest.SharedCluster(t).Client(t), &pipelines{}
	rdb.AddHook(seen)
	putFromMany(t, rdb, 400, "batch-")
	shared, primaries := 0, map[*redis.Client]bool{}
	for _, cmds := range seen.sent {
		of := map[*redis.Client]bool{}
		for _, cmd := range cmds {
			primary, err := rdb.MasterForKey(t.Context(), cmd.Args()[1].(string))
			require.NoError(t, err)
			of[primary], primaries[primary] = true, true
		}
		require.Len(t, of, 1, "a pipeline to several returns when the slowest has replied")
		shared += len(cmds)
	}
	require.Greater(t, shared, 4*len(seen.sent))
	require.Len(t, primaries, 3)
	for i := range 400 {
		require.Equal(t, fmt.Sprint(i), rdb.Get(t.Context(), fmt.Sprint("batch-", i)).Val())
	}
}

// A new cluster client loads the slot map without regard to the context.
func TestBatchDeadlineBeforeSlotMapLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the dial finish
		p := redistest.ProxyMini(t, redistest.Mini(t))
		p.On(func([]string) bool { return true }, redistest.HoldRequest())
		rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}, Dialer: p.Dial})
		defer rdb.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		start := time.Now()
		require.Error(t, transport.NewBatcher(transport.New(rdb)).Process(ctx, put("n", "1"), 0))
		require.Less(t, time.Since(start), 200*time.Millisecond)
	})
}

// If a hook rewrites keys, the Batcher cannot know which primary owns them.
func TestBatchDisabledByKeyHookInCluster(t *testing.T) {
	rdb, seen := redistest.SharedCluster(t).Client(t), &pipelines{}
	rdb.AddHook(prefixing{})
	rdb.AddHook(seen)
	putFromMany(t, rdb, 100, "prefixed-")
	require.Empty(t, seen.sent)
	require.Positive(t, rdb.Exists(t.Context(), "prefixed-1").Val())
}

// putFromMany has n goroutines set a key each, five times, to its number.
func putFromMany(t *testing.T, rdb redis.UniversalClient, n int, keys string) {
	t.Helper()
	b := transport.NewBatcher(transport.New(rdb))
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			for range 5 {
				if err := b.Process(t.Context(), put(fmt.Sprint(keys, i), fmt.Sprint(i)), 0); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
}

func put(key, value string) *transport.Message {
	m := &transport.Message{}
	m.Cmder = redis.NewStatusCmd(context.Background(), "set", key, m.Marker(value), "px", 10_000)
	return m
}

// prefixing is a hook that writes a prefix in front of each key.
type prefixing struct{}

func (prefixing) DialHook(next redis.DialHook) redis.DialHook { return next }

func (prefixing) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if args := cmd.Args(); len(args) > 1 {
			if key, ok := args[1].(string); ok {
				args[1] = "p:" + key
			}
		}
		return next(ctx, cmd)
	}
}

func (prefixing) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
