package redlock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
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

const oom = "OOM command not allowed when used memory > 'maxmemory'."

// The key is another's at all nodes, and some refuse to look. That they did nothing is known, so a later release can tell that
// the lock was lost.
func TestARefusedReleaseMakesNoSuccessOfALoss(t *testing.T) {
	for _, refusing := range []int{2, 3} {
		t.Run(fmt.Sprint(refusing), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				l := w.locker(t)
				w.proxies[2].Latency(10 * time.Millisecond) // what it says counts, although the two others have decided
				refusedRelease := func(lk *lock.Lock) {
					time.Sleep(time.Second) // the slow node has answered the vote
					for _, m := range w.minis {
						require.NoError(t, m.Set("lock:"+lk.Name(), "another's"))
					}
					for _, p := range w.proxies[:refusing] {
						defer p.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(oom)).Off()
					}
					err := lk.Release(t.Context())
					require.ErrorIs(t, err, redlock.ErrNoQuorum)
					require.NotErrorIs(t, err, lock.ErrUnknown)
					require.ErrorContains(t, err, oom)
				}

				lk := testenv.Acquire(t, l, "n")
				refusedRelease(lk)
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)

				err := l.Do(t.Context(), "m", func(ctx context.Context) error {
					lk, _ := lock.FromContext(ctx)
					refusedRelease(lk)
					return nil
				})
				require.ErrorIs(t, err, lock.ErrLost)
			})
		})
	}
}

func (c *cluster) refuse(links []*link, err error, nodes ...int) {
	for _, i := range nodes {
		links[i].tune(func(l *link) { l.refusal = err })
	}
}

// Nothing deletes the key behind the back of the caller, who would take that for a loss.
func TestAReleaseThatNodesRefuseIsLeftToTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		c.hold("T", ttl, 0, 1, 2)
		c.refuse(links, errRefused, 0, 1, 2)
		_, err := s.Release(t.Context(), releaseOf("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		c.refuse(links, nil, 0, 1, 2)
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"T", "T", "T"}, c.holders())
		_, err = s.Release(t.Context(), releaseOf("T"))
		require.NoError(t, err)
		require.NoError(t, s.Wait(t.Context())) // a quorum was enough
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// Two nodes refuse at once. The third deletes the key a little later, or does not answer: then something may have been done.
func TestAReleaseThatOneNodeMayHaveDoneIsUnknown(t *testing.T) {
	for _, takes := range []time.Duration{0, 30 * time.Millisecond, time.Hour} {
		t.Run(takes.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				s, links := c.store(t)
				c.hold("T", ttl, 0, 1, 2)
				c.refuse(links, errRefused, 0, 1)
				links[2].giving = takes
				start := time.Now()
				_, err := s.Release(t.Context(), releaseOf("T"))
				require.ErrorIs(t, err, lock.ErrUnknown)
				require.ErrorIs(t, err, errRefused)
				require.Less(t, time.Since(start), 100*time.Millisecond)
				c.refuse(links, nil, 0, 1)
				links[2].tune(func(l *link) { l.giving = 0 })
				time.Sleep(2 * time.Second)
				require.Equal(t, []string{"", "", ""}, c.holders(), "it goes on in the background")
			})
		})
	}
}

// Node 2 gets the token eight seconds after it was asked, between a release that all nodes refused and the end of the next.
func TestAReleaseAfterARefusedOneKnowsOfTakesWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		links[2].taking = 8 * time.Second
		_, err := s.Acquire(t.Context(), acquireOf("T"))
		require.NoError(t, err)
		time.Sleep(2 * time.Second) // the call is over
		c.refuse(links, errRefused, 0, 1, 2)
		_, err = s.Release(t.Context(), releaseOf("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		c.refuse(links, nil, 0, 1, 2)
		_, err = s.Release(t.Context(), releaseOf("T"))
		require.NoError(t, err)
		time.Sleep(9 * time.Second)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// What another lock has said, and a context has as its cause, says nothing of this one.
func TestACauseOfAContextSaysNothingOfTheQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, l, "held")
		for _, cause := range []error{redlock.ErrNoQuorum, redlock.ErrSplit} {
			ctx, cancel := context.WithCancelCause(t.Context())
			cancel(fmt.Errorf("another lock: %w", cause))
			_, err := l.TryAcquire(ctx, "n")
			for _, err := range []error{err, lk.Extend(ctx, time.Minute)} {
				require.ErrorIs(t, err, context.Canceled)
				require.ErrorContains(t, err, "another lock")
				require.False(t, errors.Is(err, cause), err)
			}
		}
		testenv.Release(t, lk)
	})
}

// labelled is a client that can't be compared.
type labelled struct {
	redis.UniversalClient
	_ []string
}

func TestANodeThatCannotBeComparedIsRefusedWithWords(t *testing.T) {
	nodes := make([]redis.UniversalClient, 3)
	for i := range nodes {
		rdb := redis.NewClient(&redis.Options{Addr: fmt.Sprintf("127.0.0.1:%d", i+1)})
		t.Cleanup(func() { _ = rdb.Close() })
		nodes[i] = labelled{UniversalClient: rdb}
	}
	require.PanicsWithValue(t, "redlock: node 0 is not comparable; use a pointer", func() { redlock.New(nodes) })
}

// faulty is a hook that panics while it is on.
type faulty struct{ on atomic.Bool }

func (*faulty) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f *faulty) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if f.on.Load() {
			panic("a faulty hook")
		}
		return next(ctx, cmd)
	}
}

func (f *faulty) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if f.on.Load() {
			panic("a faulty hook")
		}
		return next(ctx, cmds)
	}
}

// The two other nodes are enough, so no caller hears of it.
func TestAHookThatPanicsAtOneNodeIsLogged(t *testing.T) {
	for _, step := range []string{"acquire", "renew", "release"} {
		t.Run(step, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				hook := new(faulty)
				nodes := make([]redis.UniversalClient, 3)
				for i, p := range w.proxies {
					p.Latency(time.Millisecond)
					rdb := p.Client(t, at(i))
					if i == 0 {
						rdb.AddHook(hook)
					}
					nodes[i] = rdb
				}
				var log bytes.Buffer
				l := w.over(t, nodes, []lock.Option{lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))})
				hook.on.Store(step == "acquire")
				lk := testenv.Acquire(t, l, "n")
				hook.on.Store(step == "renew")
				time.Sleep(ttl)
				hook.on.Store(step == "release")
				testenv.Release(t, lk)
				hook.on.Store(false)
				synctest.Wait()
				require.Contains(t, log.String(), "Redis client hook panicked")
			})
		})
	}
}

// WithMaxWait ends an acquire while nodes are slow; the hook of another has panicked.
func TestAPanicAtANodeReachesTheCallerThoughItsTimeIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		var nodes []redis.UniversalClient
		for i := range 3 {
			w := testenv.NewWorld(t, true)
			if i == 0 {
				w.Client.AddHook(testenv.Hook(func(context.Context, redis.Cmder, func() error) error { panic("hook") }))
			} else {
				w.Proxy.Latency(time.Second)
			}
			nodes = append(nodes, &own{w.Client})
		}
		l := redlock.New(nodes, lock.WithMaxWait(100*time.Millisecond))
		require.PanicsWithValue(t, "hook", func() { _, _ = l.Acquire(context.Background(), "n") })
		require.NoError(t, l.Wait(context.Background()))
	})
}

func TestAHookThatEndsTheGoroutineAtANodeHoldsUpNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		var nodes []redis.UniversalClient
		for i := range 3 {
			rdb := testenv.NewWorld(t, true).Proxy.Client(t, func(o *redis.Options) { // a plain client: its hooks run in our goroutine
				o.ContextTimeoutEnabled, o.Addr = true, fmt.Sprint("127.0.0.1:", 7000+i)
			})
			if i == 0 {
				rdb.AddHook(testenv.Hook(func(context.Context, redis.Cmder, func() error) error { runtime.Goexit(); return nil }))
			}
			nodes = append(nodes, rdb)
		}
		l := redlock.New(nodes)
		for range 3 {
			lk, err := l.Acquire(t.Context(), "n")
			require.NoError(t, err)
			time.Sleep(testenv.TTL) // it is renewed
			require.NoError(t, lk.Release(t.Context()))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, l.Wait(ctx))
	})
}

// own hides the address of a client, which all miniredis servers share.
type own struct{ redis.UniversalClient }
