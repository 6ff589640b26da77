package clienttest_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

var update = flag.Bool("update", false, "write testdata/golden.txt")

// The golden table records what each method returns for each way a lock can end
// and each kind of context. Leaked locks, on which no method can be called, are
// tested in the root package. To rewrite testdata/golden.txt, run:
//
//	go test -run TestGolden -update
func TestGoldenLockOutcomes(t *testing.T) {
	const file = "testdata/golden.txt"
	if *update {
		require.NoError(t, os.MkdirAll("testdata", 0o755))
		require.NoError(t, os.WriteFile(file, []byte(goldenTable(t, false, false)), 0o644))
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err)
	for _, quorum := range []bool{false, true} {
		for _, inline := range []bool{false, true} {
			if (redistest.Race || testing.Short()) && (quorum || inline) {
				continue // too slow; CI also runs the whole table
			}
			t.Run(fmt.Sprintf("Redlock=%v/ContextTimeoutEnabled=%v", quorum, inline), func(t *testing.T) {
				t.Parallel()
				require.Equal(t, string(want), goldenTable(t, quorum, inline))
			})
		}
	}
}

// goldenEnds lists the ways a lock can end, each with the rule for its results.
var goldenEnds = []struct {
	name, rule string
	end        func(g *golden)
}{
	{"held", "Every method works, and the end of its context does not end the lock.", func(*golden) {}},
	{"released", "Release keeps returning nil; other methods report the release.", func(g *golden) {
		require.NoError(g.t, g.lk.Release(context.Background()))
	}},
	{"handed off", "Like released; another goroutine holds the lock.", func(g *golden) {
		next := testenv.Wait(g.t, g.l, "n")
		require.NoError(g.t, g.lk.Release(context.Background()))
		synctest.Wait() // the handoff is complete
		g.after = append(g.after, func() { _ = next.Lock(g.t).Release(context.Background()) })
	}},
	{"lost by reply", "The server reported the key missing: ErrLost.", func(g *golden) {
		g.each(func(w *testenv.World) { w.Mini.Del("lock:n") })
		<-g.lk.Context().Done()
		synctest.Wait()
	}},
	{"lost by time", "No renewal was confirmed: ErrLost and ErrUnknown.", func(g *golden) {
		g.each(func(w *testenv.World) { w.Proxy.Silence() })
		<-g.lk.Context().Done()
		time.Sleep(2 * testenv.TTL)
		g.heal()
	}},
	{"expired, undetected", "The machine was suspended: any method detects the expiry.", func(g *golden) {
		testenv.Suspend(g.lk, 2*testenv.TTL)
	}},
	{"deleted, undetected", "No renewal has noticed yet: Release and Extend detect it.", func(g *golden) {
		g.each(func(w *testenv.World) { w.Mini.Del("lock:n") })
	}},
	{"parent cancelled", "The context has ended, but the lock is held until its release.", func(g *golden) {
		g.cancel()
		synctest.Wait()
	}},
	{"parent cancelled, then lost", "The context ended first; the loss is still reported.", func(g *golden) {
		g.cancel()
		g.each(func(w *testenv.World) { w.Mini.Del("lock:n") })
		time.Sleep(testenv.TTL)
	}},
	{"WithMaxHold over", "The limit was reached: ErrLost.", func(g *golden) {
		time.Sleep(2 * testenv.TTL)
	}},
	{"client closed", "The client's error, for as long as the lease is valid.", func(g *golden) {
		g.each(func(w *testenv.World) { _ = w.Client.Close() })
	}},
}

// goldenContexts are the contexts that methods are called with.
var goldenContexts = []struct {
	name string
	make func(g *golden) context.Context
}{
	{"live", func(*golden) context.Context { return context.Background() }},
	{"done", func(*golden) context.Context {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		return ctx
	}},
	{"own", func(g *golden) context.Context { return g.lk.Context() }},
	{"derived from own", func(g *golden) context.Context {
		ctx, cancel := context.WithCancel(g.lk.Context())
		g.after = append(g.after, cancel)
		return ctx
	}},
	{"another's, lost", func(g *golden) context.Context { return g.another.Context() }},
	{"silent, cause Nil", func(g *golden) context.Context { return g.silent(redis.Nil) }},
	{"silent, cause ErrHeld", func(g *golden) context.Context { return g.silent(lock.ErrHeld) }},
}

// goldenMethods are the methods, in the order of the rows. Each is called on a
// lock of its own.
var goldenMethods = []struct {
	name string
	call func(g *golden, ctx context.Context) string
	bare bool // it takes no context
}{
	{"Extend", func(g *golden, ctx context.Context) string { return word(g.lk.Extend(ctx, testenv.TTL)) }, false},
	{"Release", func(g *golden, ctx context.Context) string { return word(g.lk.Release(ctx)) }, false},
	{"Release again", func(g *golden, ctx context.Context) string {
		_ = g.lk.Release(ctx)
		g.heal()
		time.Sleep(time.Second)
		return word(g.lk.Release(context.Background()))
	}, false},
	{"Do, fn returns nil", func(g *golden, _ context.Context) string { return word(g.do(nil)) }, true},
	{"Do, fn returns the cause", func(g *golden, _ context.Context) string { return word(g.do(g.lk)) }, true},
	{"TryAcquire of the name", func(g *golden, ctx context.Context) string {
		lk, err := g.l.TryAcquire(ctx, "n")
		if lk != nil {
			defer func() { _ = lk.Release(context.Background()) }()
		}
		return word(err)
	}, false},
	{"Acquire of the name", func(g *golden, ctx context.Context) string {
		lk, err := g.l.With(lock.WithMaxWait(testenv.TTL/2)).Acquire(ctx, "n") // it is queued behind the holder
		if lk != nil {
			defer func() { _ = lk.Release(context.Background()) }()
		}
		return word(err)
	}, false},
	{"TryDo of another name", func(g *golden, ctx context.Context) string {
		return word(g.l.TryDo(ctx, "free", func(context.Context) error { return nil }))
	}, false},
	{"Valid", func(g *golden, _ context.Context) string { return fmt.Sprint(g.lk.Valid()) }, true},
	{"Deadline passed", func(g *golden, _ context.Context) string {
		return fmt.Sprint(time.Now().After(g.lk.Deadline()))
	}, true},
	{"the cause", func(g *golden, _ context.Context) string { return word(context.Cause(g.lk.Context())) }, true},
	{"the cause, after Release", func(g *golden, _ context.Context) string {
		_ = g.lk.Release(context.Background())
		return word(context.Cause(g.lk.Context()))
	}, true},
	{"Fence", func(g *golden, _ context.Context) string { return fmt.Sprint(g.lk.Fence() > 0) }, true},
	{"FromContext", func(g *golden, _ context.Context) string {
		lk, _ := lock.FromContext(g.lk.Context())
		return fmt.Sprint(lk == g.lk)
	}, true},
	{"Wait, after Release", func(g *golden, _ context.Context) string {
		_ = g.lk.Release(context.Background())
		ctx, cancel := context.WithTimeout(context.Background(), 3*testenv.TTL)
		defer cancel()
		g.finish()
		_ = g.another.Release(context.Background())
		return word(g.l.Wait(ctx))
	}, true},
}

// word names the known errors that err matches.
func word(err error) string {
	if err == nil {
		return "nil"
	}
	var words []string
	for _, known := range []struct {
		err  error
		word string
	}{
		{lock.ErrHeld, "ErrHeld"}, {lock.ErrLost, "ErrLost"}, {lock.ErrReleased, "ErrReleased"},
		{lock.ErrUnknown, "ErrUnknown"}, {lock.ErrReentrant, "ErrReentrant"},
		{context.Canceled, "Canceled"}, {context.DeadlineExceeded, "Deadline"}, {redis.ErrClosed, "closed"},
	} {
		if errors.Is(err, known.err) {
			words = append(words, known.word)
		}
	}
	if words == nil {
		return "other"
	}
	return strings.Join(words, "+")
}

// golden is the fixture for one cell of the table.
type golden struct {
	t       *testing.T
	worlds  []*testenv.World
	l       *lock.Locker
	lk      *lock.Lock
	another *lock.Lock // lost
	after   []func()

	cancel context.CancelFunc // cancels the context passed to Do
	fn     chan error         // what the fn of Do returns
	done   chan error         // what Do returns
}

func (g *golden) each(f func(w *testenv.World)) {
	for _, w := range g.worlds {
		f(w)
	}
}

func (g *golden) heal() {
	g.each(func(w *testenv.World) { w.Proxy.Cut(); w.Proxy.Heal() })
	for _, w := range g.worlds {
		for i := 0; i < 20 && w.Client.Ping(context.Background()).Err() != nil; i++ {
		}
	}
}

// silent makes the network drop all traffic, and returns a context that is soon
// cancelled with cause.
func (g *golden) silent(cause error) context.Context {
	// Open connections first, so that even background commands get written.
	g.each(func(w *testenv.World) {
		w.Proxy.Latency(time.Millisecond)
		defer w.Proxy.Latency(0)
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() { _ = w.Client.Ping(context.Background()).Err() })
		}
		all.Wait()
	})
	g.each(func(w *testenv.World) { w.Proxy.Silence() })
	return testenv.CancelAfter(g.t, 100*time.Millisecond, cause)
}

// do finishes the Do call that holds the lock. Its function returns the cause
// of lk's context, or nil if lk is nil.
func (g *golden) do(lk *lock.Lock) error {
	var err error
	if lk != nil {
		err = context.Cause(lk.Context())
	}
	g.fn <- err
	return <-g.done
}

func newGolden(t *testing.T, quorum, inline bool, opts ...lock.Option) *golden {
	g := &golden{t: t, fn: make(chan error, 1), done: make(chan error, 1)}
	n := 1
	if quorum {
		n = 3
	}
	var nodes []redis.UniversalClient
	for i := range n {
		w := newWorldAt(t, inline, i)
		g.worlds, nodes = append(g.worlds, w), append(nodes, w.Client)
	}
	opts = append(opts, lock.WithFencing())
	if quorum {
		g.l = redlock.New(nodes, opts...)
	} else {
		g.l = lock.New(nodes[0], opts...)
	}
	another := testenv.Acquire(t, g.l.With(lock.WithMaxHold(0)), "another")
	g.each(func(w *testenv.World) { w.Mini.Del("lock:another") })
	<-another.Context().Done()
	g.another = another
	var parent context.Context
	parent, g.cancel = context.WithCancel(context.Background())
	held := make(chan *lock.Lock)
	go func() {
		g.done <- g.l.Do(parent, "n", func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			held <- lk
			return <-g.fn
		})
	}()
	g.lk = <-held
	require.NoError(t, g.lk.Extend(context.Background(), testenv.TTL)) // loads the script
	return g
}

func newWorldAt(t *testing.T, inline bool, i int) *testenv.World {
	m := redistest.Mini(t)
	p := redistest.ProxyMini(t, m)
	rdb := p.Client(t, func(o *redis.Options) {
		o.ContextTimeoutEnabled, o.Addr = inline, fmt.Sprintf("127.0.0.1:%d", 7000+i)
	})
	return &testenv.World{Mini: m, Proxy: p, Client: rdb, Start: time.Now(), Inline: inline}
}

// finish runs the cleanups that goldenEnds and goldenContexts registered.
func (g *golden) finish() {
	for _, f := range g.after {
		f()
	}
	g.after = nil
}

// close releases the cell's remaining locks.
func (g *golden) close() {
	g.heal()
	g.fn <- nil
	g.finish()
	_ = g.another.Release(context.Background())
	g.cancel()
}

func goldenTable(t *testing.T, quorum, inline bool) string {
	var b strings.Builder
	for _, end := range goldenEnds {
		fmt.Fprintf(&b, "== %s\n%s\n\n%-26s", end.name, end.rule, "")
		for _, ctx := range goldenContexts {
			fmt.Fprintf(&b, "  %-22s", ctx.name)
		}
		b.WriteString("\n")
		for _, method := range goldenMethods {
			fmt.Fprintf(&b, "%-26s", method.name)
			for _, c := range goldenContexts {
				var cell string
				synctest.Test(t, func(t *testing.T) {
					t.Cleanup(func() { time.Sleep(time.Minute) })
					var opts []lock.Option
					if end.name == "WithMaxHold over" {
						opts = append(opts, lock.WithMaxHold(testenv.TTL))
					}
					g := newGolden(t, quorum, inline, opts...)
					defer g.close()
					end.end(g)
					var ctx context.Context
					if !method.bare {
						ctx = c.make(g)
					}
					cell = method.call(g, ctx)
				})
				fmt.Fprintf(&b, "  %-22s", cell)
				if method.bare {
					break
				}
			}
			b.WriteString("\n")
		}
		b.WriteString("\n")
	}
	lines := strings.Split(b.String(), "\n")
	for i, line := range lines {
		lines[i] = strings.TrimRight(line, " ")
	}
	return strings.Join(lines, "\n")
}
