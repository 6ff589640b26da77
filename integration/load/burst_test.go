package load_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// A burst is a kind of call that many goroutines make at once.
type burst struct {
	name    string
	nodes   int
	oneName bool
	locker  func(nodes []redis.UniversalClient) *lock.Locker
	call    func(l *lock.Locker, ctx context.Context, name string) error
}

func plainLocker(opts ...lock.Option) func([]redis.UniversalClient) *lock.Locker {
	return func(nodes []redis.UniversalClient) *lock.Locker { return lock.New(nodes[0], opts...) }
}

func doNothing(l *lock.Locker, ctx context.Context, name string) error {
	return l.Do(ctx, name, func(context.Context) error { return nil })
}

func claimAndRelease(l *lock.Locker, ctx context.Context, name string) error {
	c, err := l.Claim(ctx, name, "", time.Minute)
	if err != nil {
		return err
	}
	_ = l.ReleaseClaim(ctx, name, c.Token) // it may time out during the pause
	return nil
}

var bursts = []burst{
	{"own names", 1, false, plainLocker(), doNothing},
	{"fencing", 1, false, plainLocker(lock.WithFencing()), doNothing},
	{"lingering", 1, false, plainLocker(lock.WithLinger(5 * time.Millisecond)), doNothing},
	{"claims", 1, false, plainLocker(), claimAndRelease},
	{"one name", 1, true, plainLocker(), doNothing},
	{"permits", 1, true, func(nodes []redis.UniversalClient) *lock.Locker {
		return semaphore.New(nodes[0], 1000)
	}, doNothing},
	{"readers", 1, true, func(nodes []redis.UniversalClient) *lock.Locker {
		read, _ := rwlock.New(nodes[0])
		return read
	}, doNothing},
	{"Redlock", 3, false, func(nodes []redis.UniversalClient) *lock.Locker { return redlock.New(nodes) }, doNothing},
}

// The servers freeze early in each burst, for longer than a command's time limit.
func TestBurstThroughServerPause(t *testing.T) {
	for _, b := range bursts {
		t.Run(b.name, func(t *testing.T) { b.run(t, size(20_000, 400_000), size(2*time.Second, 3*time.Second)) })
	}
}

func (b *burst) run(t *testing.T, callers int, pause time.Duration) {
	var servers []*redistest.Server
	var nodes []redis.UniversalClient
	for i := range b.nodes {
		servers = append(servers, redistest.Start(t, redistest.Redis7))
		nodes = append(nodes, servers[i].Client(t))
	}
	l := b.locker(nodes).With(lock.WithLogger(slog.New(slog.DiscardHandler)))
	ctx := within(t, size(time.Minute, 10*time.Minute))
	held, err := l.Acquire(ctx, "held throughout")
	require.NoError(t, err)

	var all sync.WaitGroup
	var done atomic.Int64
	errs, start := make(chan error, callers), time.Now()
	for i := range callers {
		name := "shared"
		if !b.oneName {
			name = fmt.Sprint(i)
		}
		all.Go(func() {
			if err := b.call(l, ctx, name); err != nil {
				errs <- err
			}
			if done.Add(1) == int64(callers/100) {
				freeze(servers, pause)
			}
		})
	}
	all.Wait()
	t.Logf("%d callers took %v, including a pause of %v", callers, time.Since(start).Round(time.Millisecond), pause)
	if len(errs) > 0 {
		t.Fatalf("%d calls failed, such as: %v", len(errs), <-errs)
	}
	require.NoError(t, held.Release(ctx))
	require.NoError(t, l.Wait(within(t, 30*time.Second)), "work remains after the burst")
	for i := range 1000 { // a backlog of timeouts or cleanups would make these miss their deadline
		require.NoError(t, l.TryDo(within(t, time.Second), fmt.Sprint("after", i), context.Context.Err))
	}
}

func freeze(servers []*redistest.Server, d time.Duration) {
	for _, s := range servers {
		s.Pause()
		defer s.Resume()
	}
	time.Sleep(d)
}
