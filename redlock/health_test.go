package redlock_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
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

const nodeWarning = "a Redlock node keeps failing"

// A nodeLog is the log of a Locker.
type nodeLog struct{ testenv.LogBuffer }

func (l *nodeLog) option() lock.Option { return lock.WithLogger(slog.New(slog.NewTextHandler(l, nil))) }

// warnings counts the warnings about nodes, in virtual time.
func (l *nodeLog) warnings() int {
	synctest.Wait()
	return strings.Count(l.String(), nodeWarning)
}

// lockEverySecond makes n calls, all of which must succeed.
func lockEverySecond(t *testing.T, l *lock.Locker, n int) {
	t.Helper()
	next := time.Now()
	for range n {
		require.NoError(t, l.Do(t.Context(), "n", succeed))
		next = next.Add(time.Second)
		time.Sleep(time.Until(next))
	}
}

func TestRefusingNodeIsLoggedOnRealServers(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"WRONGPASS":       {"--requirepass", "other"},
		"OOM":             {"--maxmemory", "1"},
		"NOREPLICAS":      {"--min-replicas-to-write", "1"},
		"unknown command": {"--rename-command", "AUTH", "", "--rename-command", "HELLO", ""}, // echoes the password
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			nodes := make([]redis.UniversalClient, 3)
			for i := range 2 {
				nodes[i] = redistest.Start(t, redistest.Redis7).Client(t)
			}
			broken := redistest.Start(t, redistest.Redis7, args...)
			nodes[2] = broken.Client(t, func(o *redis.Options) { o.Password = "hunter2" })
			var log nodeLog
			l := redlock.New(nodes, log.option())
			for ctx := testenv.Within(t); !strings.Contains(log.String(), want); {
				require.NoError(t, l.Do(ctx, "n", succeed))
			}
			settle(t, l)
			require.Contains(t, log.String(), nodeWarning+`" node=2 address=`+broken.Addr())
			require.NotContains(t, log.String(), "hunter2")
		})
	}
}

func TestRefusingNodeIsLoggedOnceAMinute(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		var log nodeLog
		l := w.locker(t, log.option())
		w.proxies[1].Latency(100 * time.Millisecond) // so that it replies after each vote is decided
		lockEverySecond(t, l, 5)
		leader := testenv.Acquire(t, l, "leader") // its renewals succeed on every node
		time.Sleep(time.Second)
		w.proxies[1].On(redistest.Arg("lock:n"), redistest.ReplyError(testenv.OutOfMemory))
		lockEverySecond(t, l, 59)
		require.Equal(t, 1, log.warnings())
		require.Contains(t, log.String(), `node=1 address=127.0.0.2:6379 error="OOM command not allowed`)
		lockEverySecond(t, l, 5)
		require.Equal(t, 2, log.warnings())
		testenv.Release(t, leader)
	})
}

func TestNodeIsLoggedAtThirdRefusalSinceItsLastGrant(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		var log nodeLog
		l := w.locker(t, log.option())
		lockEverySecond(t, l, 5)
		leader := testenv.Acquire(t, l, "leader")
		refuse := func(n int) {
			w.proxies[0].On(redistest.All(redistest.Arg("lock:n"), testenv.SetNX),
				redistest.ReplyError(testenv.OutOfMemory)).Times(n)
			for range n {
				lockEverySecond(t, l, 1)
				time.Sleep(ttl) // renewals and releases succeed meanwhile
			}
		}
		for range 2 {
			refuse(2)
			lockEverySecond(t, l, 1)
		}
		require.Zero(t, log.warnings())
		refuse(3)
		require.Equal(t, 1, log.warnings())
		testenv.Release(t, leader)
	})
}

// nodeOutages are the ways in which a node can be unavailable. Each returns the end of the outage.
var nodeOutages = map[string]func(*redistest.Proxy) (end func()){
	"silent": func(p *redistest.Proxy) func() { p.Silence(); return p.Heal },
	"down":   func(p *redistest.Proxy) func() { p.RefuseAll(); return p.Heal },
	"loading": func(p *redistest.Proxy) func() {
		return p.On(redistest.Any(), redistest.ReplyError("LOADING Redis is loading the dataset in memory")).Off
	},
	"busy": func(p *redistest.Proxy) func() {
		return p.On(redistest.Any(), redistest.ReplyError("BUSY Redis is busy running a script")).Off
	},
}

func TestUnavailableNodeIsLoggedAfter30Seconds(t *testing.T) {
	for name, begin := range nodeOutages {
		for seconds, want := range map[int]int{28: 0, 33: 1} {
			t.Run(fmt.Sprint(name, " for ", seconds), func(t *testing.T) {
				inVirtualTime(t, 3, func(t *testing.T, w *world) {
					var log nodeLog
					l := w.locker(t, log.option())
					lockEverySecond(t, l, 5)
					end := begin(w.proxies[2])
					lockEverySecond(t, l, seconds)
					end()
					lockEverySecond(t, l, 70)
					require.Equal(t, want, log.warnings(), log.String())
				})
			})
		}
	}
}

// The Locker is idle between the outages. Only its background cleanup sees the shortest one end.
func TestSeparateOutagesOfNodeDoNotAddUp(t *testing.T) {
	for name, begin := range nodeOutages {
		for _, outages := range [][]int{{8, 8, 8, 8}, {25, 2}} {
			t.Run(fmt.Sprint(name, outages), func(t *testing.T) {
				inVirtualTime(t, 3, func(t *testing.T, w *world) {
					var log nodeLog
					l := w.locker(t, log.option())
					lockEverySecond(t, l, 5)
					for _, seconds := range outages {
						end := begin(w.proxies[2])
						lockEverySecond(t, l, 1)
						time.Sleep(time.Duration(seconds-1) * time.Second)
						end()
						time.Sleep(time.Minute)
					}
					require.Zero(t, log.warnings(), log.String())
				})
			})
		}
	}
}

func TestDeadNodeIsLoggedByHourlyJob(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		var log nodeLog
		l := w.locker(t, log.option())
		w.proxies[2].RefuseAll()
		for range 3 {
			lockEverySecond(t, l, 1)
			time.Sleep(time.Hour)
		}
		require.Equal(t, 1, log.warnings())
	})
}

func TestWrongPasswordIsLoggedInFirstCall(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		var log nodeLog
		w.minis[2].RequireAuth("secret")
		held := testenv.Acquire(t, w.locker(t, log.option()), "n")
		require.Equal(t, 1, log.warnings())
		testenv.Release(t, held)
	})
}

func TestKeyOfWrongTypeIsNotBlamedOnNodes(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		var log nodeLog
		for _, m := range w.minis {
			m.HSet("lock:n", "field", "value")
		}
		l := w.locker(t, log.option())
		for range 5 {
			require.ErrorContains(t, l.TryDo(t.Context(), "n", succeed), "WRONGTYPE")
		}
		require.Zero(t, log.warnings(), log.String())
	})
}

func TestFailingNodeIsLoggedWhileLockIsOnlyRenewed(t *testing.T) {
	for name, fault := range map[string]func(*testing.T, *world){
		"down": func(_ *testing.T, w *world) { w.proxies[0].RefuseAll() },
		"refuses to restore the token": func(_ *testing.T, w *world) {
			w.minis[0].Del("lock:n")
			w.proxies[0].On(redistest.Not(testenv.Renewals), redistest.ReplyError(testenv.OutOfMemory))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				var log nodeLog
				require.NoError(t, w.locker(t, log.option()).Do(t.Context(), "n", func(context.Context) error {
					time.Sleep(ttl)
					fault(t, w)
					time.Sleep(50 * time.Second)
					return nil
				}))
				require.Equal(t, 1, log.warnings())
			})
		})
	}
}

func TestSlowNodeIsNotLogged(t *testing.T) {
	for _, latency := range []time.Duration{20 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			var log nodeLog
			w.proxies[2].Latency(latency)
			lockEverySecond(t, w.locker(t, log.option()), 70)
			require.Zero(t, log.warnings(), log.String())
		})
	}
}

func TestNodesThatRefuseOnlyTheWaitQueueAreNotLogged(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		var log nodeLog
		var rules []*redistest.Rule
		usesQueue := func(args []string) bool { return testenv.Runs("enter")(args) || redistest.Cmd("LLEN")(args) }
		for _, p := range w.proxies {
			rules = append(rules, p.On(usesQueue, redistest.ReplyError(testenv.OutOfMemory)))
		}
		holder, l := w.direct(t), w.locker(t, log.option(), lock.WithMaxWait(time.Second))
		for i := range 5 {
			held := testenv.Acquire(t, holder, fmt.Sprint(i))
			require.ErrorIs(t, l.Do(t.Context(), held.Name(), succeed), lock.ErrHeld)
			testenv.Release(t, held)
		}
		require.GreaterOrEqual(t, rules[0].Hits(), 3)
		require.Zero(t, log.warnings(), log.String())
	})
}
