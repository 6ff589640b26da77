// Package virtual has what tests of a Locker share: a Redis in virtual time that fails on demand, waiters, hooks, and a look into
// a Lock. Test files import it with a dot.
package testenv

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// World is one Redis in virtual time: seen through a proxy that fails on demand, and directly.
type World struct {
	Mini   *miniredis.Miniredis
	Proxy  *redistest.Proxy
	Client *redis.Client // through the proxy
	Start  time.Time
	Inline bool // the client has ContextTimeoutEnabled
}

// InVirtualTime runs f in two bubbles at the same time, one with each kind of client.
func InVirtualTime(t *testing.T, f func(t *testing.T, w *World)) {
	t.Helper()
	t.Run("client", func(t *testing.T) { // it ends when both have
		for _, inline := range []bool{false, true} {
			t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { f(t, NewWorld(t, inline)) })
			})
		}
	})
}

// NewWorld makes a World that ends with the test.
func NewWorld(t *testing.T, inline bool) *World {
	t.Helper()
	// After a client is closed go-redis still sleeps between two dials.
	t.Cleanup(func() { time.Sleep(10 * time.Second) })
	m := redistest.Mini(t)
	p := redistest.ProxyMini(t, m)
	rdb := p.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })
	return &World{Mini: m, Proxy: p, Client: rdb, Start: time.Now(), Inline: inline}
}

// Locker returns a Locker through the proxy; the bubble does not end before all that it does in the background has.
func (w *World) Locker(t *testing.T, opts ...lock.Option) *lock.Locker {
	t.Helper()
	l := lock.New(w.Client, opts...)
	t.Cleanup(func() { Settle(t, l) })
	return l
}

// Wrapped is Locker, but on a client that a struct of the user's hides. There each command has a goroutine of its own, and a cancellation is
// obeyed at once; on an ordinary client it is only when a command has ended.
func (w *World) Wrapped(t *testing.T) *lock.Locker {
	t.Helper()
	l := lock.New(&struct{ redis.UniversalClient }{w.Client})
	t.Cleanup(func() { Settle(t, l) })
	return l
}

// WithoutQueue returns a Locker on rdb as where the server refuses the queue: releases wake everybody who waits.
func WithoutQueue(t *testing.T, rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	t.Helper()
	l := lock.NewWithStore(&struct{ lock.Store }{lock.NewStore(rdb)}, opts...)
	t.Cleanup(func() { Settle(t, l) })
	return l
}

// Direct returns a Locker that the proxy does not touch: another process.
func (w *World) Direct(t *testing.T, opts ...lock.Option) *lock.Locker {
	t.Helper()
	l := lock.New(redistest.MiniClient(t, w.Mini), opts...)
	t.Cleanup(func() { Settle(t, l) })
	return l
}

// Settle waits until nothing of l is left.
func Settle(t *testing.T, l *lock.Locker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	require.NoError(t, l.Wait(ctx), "a lease or a clean-up is left")
}

// Elapsed returns how long the test has run.
func (w *World) Elapsed() time.Duration { return time.Since(w.Start) }

// Acquire takes a lock, which has to be possible.
func Acquire(t *testing.T, l *lock.Locker, name string) *lock.Lock {
	t.Helper()
	lk, err := l.Acquire(context.Background(), name)
	require.NoError(t, err)
	return lk
}

// Release is the ordinary end of a test's lock, when the lock is Shut.
func Release(t *testing.T, lk *lock.Lock) {
	t.Helper()
	SkipFairnessWindow()
	require.NoError(t, lk.Release(context.Background()))
}

// SkipFairnessWindow waits until a release gives the lock to the next in line, and returns the time. Now and then, by the server's clock, a release
// leaves the lock free for a while, and then chance would decide what a test sees. A test that measures from a release starts here.
func SkipFairnessWindow() time.Time {
	const period, open = 2_000_000, 40_000 // as in the scripts
	const margin = 5000                    // until the command arrives
	if left := period - time.Now().UnixMicro()%period; left <= open+margin {
		time.Sleep(time.Duration(left) * time.Microsecond)
	}
	return time.Now()
}

// TTL is a Locker's without WithTTL.
const TTL = 10 * time.Second

// Drift is the allowance that the package documents.
func Drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// User makes a client of a new user of the server.
func User(t *testing.T, server *redistest.Server, name string, rules ...string) *redis.Client {
	t.Helper()
	args := []any{"ACL", "SETUSER", name, "reset", "on", ">secret"}
	for _, rule := range rules {
		args = append(args, rule)
	}
	require.NoError(t, server.Client(t).Do(t.Context(), args...).Err())
	return server.Client(t, func(o *redis.Options) { o.Username, o.Password = name, "secret" })
}

// Must returns v if err is nil.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Waiter is a goroutine that waits for a lock.
type Waiter struct {
	Context context.Context
	Cancel  context.CancelFunc
	Result  chan *lock.Lock // gets nil if the waiter has failed
	Err     error           // why; read it after Result
}

// Wait starts a waiter, and returns when it waits.
func Wait(t *testing.T, l *lock.Locker, name string) *Waiter {
	t.Helper()
	w := &Waiter{Result: make(chan *lock.Lock, 1)}
	w.Context, w.Cancel = context.WithCancel(t.Context())
	t.Cleanup(w.Cancel)
	go func() {
		var lk *lock.Lock
		lk, w.Err = l.Acquire(w.Context, name)
		w.Result <- lk
	}()
	synctest.Wait()
	return w
}

// Waiters starts n waiters, one after the other.
func Waiters(t *testing.T, l *lock.Locker, name string, n int) []*Waiter {
	t.Helper()
	ws := make([]*Waiter, n)
	for i := range ws {
		ws[i] = Wait(t, l, name)
	}
	return ws
}

// Served tells whether the waiter has its result.
func (w *Waiter) Served() bool { return len(w.Result) > 0 }

// Lock returns the lock once it is the waiter's. Ten minutes are more than any test needs.
func (w *Waiter) Lock(t *testing.T) *lock.Lock {
	t.Helper()
	select {
	case lk := <-w.Result:
		require.NoError(t, w.Err)
		return lk
	case <-time.After(10 * time.Minute):
		require.FailNow(t, "the waiter never gets the lock")
		return nil
	}
}

// Commands returns how many of ours have been sent, without those about subscriptions.
func (w *World) Commands() int { return w.Proxy.Count(redistest.Cmd("SET", "EVAL", "EVALSHA")) }

// CancelAfter returns a context that is cancelled after d with a cause, as errgroup does with the error of another.
func CancelAfter(t *testing.T, d time.Duration, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	timer := time.AfterFunc(d, func() { cancel(cause) })
	t.Cleanup(func() { timer.Stop(); cancel(nil) })
	return ctx
}

// Reply is an error reply of a server.
type Reply string

// Error returns the text.
func (r Reply) Error() string { return string(r) }

// RedisError makes it what go-redis takes for a reply.
func (Reply) RedisError() {}

// Hooked returns a Locker of another process, whose client has a hook and connections enough.
func (w *World) Hooked(t *testing.T, h redis.Hook, opts ...lock.Option) *lock.Locker {
	t.Helper()
	rdb := w.Proxy.Client(t, func(o *redis.Options) {
		o.ContextTimeoutEnabled, o.PoolSize = w.Inline, 250
	})
	rdb.AddHook(h)
	l := lock.New(rdb, opts...)
	t.Cleanup(func() { Settle(t, l) })
	return l
}

// Hook is around each command, also of a pipeline: it calls send once.
type Hook func(ctx context.Context, cmd redis.Cmder, send func() error) error

// DialHook leaves dials alone.
func (Hook) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook calls the Hook.
func (h Hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return h(ctx, cmd, func() error { return next(ctx, cmd) })
	}
}

// ProcessPipelineHook calls the Hook for each command, one inside the other.
func (h Hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		send := func() error { return next(ctx, cmds) }
		for _, cmd := range cmds {
			inner := send
			send = func() error { return h(ctx, cmd, inner) }
		}
		return send()
	}
}

// OutOfMemory is what a full server says.
const OutOfMemory = "OOM command not allowed when used memory > 'maxmemory'."

// Within returns a context that ends when a test on a real server should have ended.
func Within(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// LogBuffer is a log that is read while others may write to it.
type LogBuffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

// Write adds a line.
func (j *LogBuffer) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(line)
}

// String returns what was written.
func (j *LogBuffer) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// Main is the TestMain of a package whose tests use this one: it lets many parallel tests run at a time, and sees that no goroutine
// is left. Those that notice within a second that their client is closed have that time.
func Main(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // losses are part of the tests, and so are failed dials
	redis.SetLogger(&logging.VoidLogger{})
	code := redistest.Main(m)
	left := goleak.Find()
	for end := time.Now().Add(10 * time.Second); left != nil && time.Now().Before(end); {
		left = goleak.Find()
	}
	if left != nil && code == 0 {
		fmt.Fprintln(os.Stderr, left)
		code = 1
	}
	os.Exit(code)
}

// Lease returns what a Lock holds.
func Lease(lk *lock.Lock) *lease.Lease {
	return (*lease.Grant)(reflect.ValueOf(lk).Elem().FieldByName("grant").UnsafePointer()).Lease
}

// Suspend makes it seem that the machine has been suspended for d since the lock was last confirmed.
func Suspend(lk *lock.Lock, d time.Duration) { Lease(lk).Suspend(d) }

// SameLease tells whether one lock was passed on to become the other.
func SameLease(a, b *lock.Lock) bool { return Lease(a) == Lease(b) }

// Waiting returns how many of the process stand in line for a name, behind the one who has the turn.
func Waiting(l *lock.Locker, name string) int {
	locker := reflect.ValueOf(l).Elem()
	r := (*coordinator.Coordinator)(locker.FieldByName("core").Elem().FieldByName("room").UnsafePointer())
	return r.Waiting(schema.LockKey(locker.FieldByName("opts").FieldByName("prefix").String(), name))
}

// IsRenewal tells whether arguments of a command are those of a renewal, or of what prepares for more grants.
func IsRenewal(args []any) bool {
	name := transport.NameOf(args)
	return name == "renew" || name == "prolong"
}

// Renewals matches the same at a proxy.
func Renewals(args []string) bool { return Runs("renew")(args) || Runs("prolong")(args) }

// IsScript tells whether arguments of a command run the script of that name.
func IsScript(name string, args []any) bool { return transport.NameOf(args) == name }

// Runs matches the runs of the script of that name.
func Runs(script string) redistest.Match {
	return func(args []string) bool {
		command := make([]any, len(args))
		for i, arg := range args {
			command[i] = arg
		}
		return transport.NameOf(command) == script
	}
}
