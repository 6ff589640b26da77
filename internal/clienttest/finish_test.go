package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// holderKinds makes a Locker for each way to hold a name.
var holderKinds = map[string]func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker{
	"lock": lock.New,
	"permit": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		return semaphore.New(rdb, 2, opts...)
	},
	"reader": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		read, _ := rwlock.New(rdb, opts...)
		return read
	},
	"writer": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
		_, write := rwlock.New(rdb, opts...)
		return write
	},
}

// lastCalls are what a holder does with a name until it no longer holds it.
type lastCalls = func(context.Context) error

// An ending takes a name, and returns the calls with which its holder finishes.
type ending struct {
	name       string
	take       func(t *testing.T, l *lock.Locker, name string) lastCalls
	needsFence bool // with fencing, a call returns a fence
	keeps      bool // the name stays locked
}

var endings = []ending{
	{name: "Release", take: func(t *testing.T, l *lock.Locker, name string) lastCalls {
		lk := testenv.Acquire(t, l, name)
		return func(ctx context.Context) error { return errors.Join(lk.Extend(ctx, time.Hour), lk.Release(ctx)) }
	}},
	{name: "MinHold", keeps: true, take: func(t *testing.T, l *lock.Locker, name string) lastCalls {
		return testenv.Acquire(t, l.With(lock.WithMinHold(time.Hour)), name).Release
	}},
	{name: "Resume", needsFence: true, take: func(t *testing.T, l *lock.Locker, name string) lastCalls {
		lk := testenv.Acquire(t, l, name)
		return func(ctx context.Context) error {
			ticket, err := lk.Handover(ctx)
			if err != nil {
				return err
			}
			next, err := l.Resume(ctx, ticket)
			if err != nil {
				return errors.Join(err, l.ReleaseTicket(ctx, ticket))
			}
			return next.Release(ctx)
		}
	}},
	{name: "ReleaseTicket", take: func(t *testing.T, l *lock.Locker, name string) lastCalls {
		ticket := testenv.Must(testenv.Acquire(t, l, name).Handover(t.Context()))
		return func(ctx context.Context) error { return l.ReleaseTicket(ctx, ticket) }
	}},
	{name: "ExtendClaim", needsFence: true, take: func(t *testing.T, l *lock.Locker, name string) lastCalls {
		claim := testenv.Must(l.Claim(t.Context(), name, "", time.Minute))
		return func(ctx context.Context) error {
			_, err := l.ExtendClaim(ctx, name, claim.Token, time.Hour)
			return errors.Join(err, l.ReleaseClaim(ctx, name, claim.Token))
		}
	}},
	{name: "ReleaseClaim", take: func(t *testing.T, l *lock.Locker, name string) lastCalls {
		claim := testenv.Must(l.Claim(t.Context(), name, uuid.New().String(), time.Minute))
		return func(ctx context.Context) error { return l.ReleaseClaim(ctx, name, claim.Token) }
	}},
}

// finisher is one row of the table, while it holds its name.
type finisher struct {
	ending
	name   string
	fenced bool
	locker *lock.Locker
	finish lastCalls
}

// holdEverything takes a name for each kind, ending and fence mode. All keys are
// in the slot of prefix.
func holdEverything(t *testing.T, rdb redis.UniversalClient, prefix string) (holders []finisher) {
	for kind, newLocker := range holderKinds {
		for _, e := range endings {
			for _, fenced := range []bool{false, true} {
				l := newLocker(rdb, lock.WithPrefix(prefix), lock.WithTTL(time.Minute))
				if fenced {
					l = l.With(lock.WithFencing())
				}
				name := fmt.Sprintf("%s,%s,fenced=%v", kind, e.name, fenced)
				holders = append(holders, finisher{e, name, fenced && kind != "reader", l, e.take(t, l, name)})
			}
		}
	}
	return holders
}

// finishAll lets every holder finish, and checks that its name is then free. If
// the fence counters are on another node, no call can return a fence.
func finishAll(t *testing.T, holders []finisher, countersApart bool) {
	slowest(len(holders), func(i int) {
		h := holders[i]
		err := h.finish(testenv.Within(t))
		if countersApart && h.fenced && h.needsFence {
			assert.ErrorContains(t, err, "TRYAGAIN", h.name)
			assert.NotErrorIs(t, err, lock.ErrLost, h.name)
		} else {
			assert.NoError(t, err, h.name)
		}
		info, err := h.locker.Inspect(t.Context(), h.name)
		assert.NoError(t, err, h.name)
		assert.False(t, info.Held, h.name)
		assert.Equal(t, h.keeps, info.Kept, h.name)
	})
}

// patient keeps a busy machine from timing out the test's many concurrent calls.
func patient(o *redis.ClusterOptions) { o.PoolSize = 100 }

func TestHolderCanAlwaysFinish(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind)+"/full server", func(t *testing.T) {
			t.Parallel()
			rdb := redistest.Start(t, kind, "--maxmemory-policy", "noeviction").Client(t)
			holders := holdEverything(t, rdb, "")
			require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "1").Err())
			finishAll(t, holders, false)
			for kind, newLocker := range holderKinds {
				require.ErrorContains(t, newLocker(rdb).TryDo(t.Context(), "free", noWork), "OOM", kind)
			}
		})
	}
	onClusterKinds(t, func(t *testing.T, kind redistest.Kind) {
		cluster := startCalmCluster(t, kind, 2)
		for i, moved := range [][]string{nil, {"lock:"}, {"fence:"}, {"lock:", "fence:"}} {
			t.Run("migration has moved "+strings.Join(moved, ""), func(t *testing.T) {
				prefix := fmt.Sprintf("{%d}", i)
				m := newMigration(t, cluster, prefix)
				holders := holdEverything(t, forbidAborts(t, cluster.Client(t, patient)), prefix)
				m.begin(t)
				for _, text := range moved {
					m.move(t, text)
				}
				finishAll(t, holders, len(moved) == 1)
			})
		}
	})
}

// Redis 7.2.4 formats some Lua numbers with an exponent, which commands reject.
// Which ones a script computes depends on the clock, so every number but a small
// one fails here.
func TestScriptsFormatComputedNumbers(t *testing.T) {
	const guard = `local server = redis
		local function strict(call) return function(...)
			for _, arg in ipairs({...}) do assert(type(arg) ~= 'number' or arg < 100, 'unformatted number') end
			return call(...)
		end end
		local redis = {call = strict(server.call), pcall = strict(server.pcall), sha1hex = server.sha1hex} `
	rdb := redistest.Start(t, redistest.Redis72).Client(t)
	rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if args := cmd.Args(); cmd.Name() == "eval" { // so EVALSHA never finds its script
			args[1] = guard + fmt.Sprint(args[1])
		}
		return send()
	}))
	finishAll(t, holdEverything(t, rdb, ""), false)
	for kind, newLocker := range holderKinds {
		l := newLocker(rdb)
		claim := testenv.Must(l.Claim(t.Context(), kind, "", time.Minute))
		_, err := l.ExtendClaim(t.Context(), kind, claim.Token, 250*time.Hour)
		assert.NoError(t, err, kind)
		assert.NoError(t, l.Break(t.Context(), kind, ""), kind)
	}
	assert.NoError(t, semaphore.Resize(t.Context(), rdb, "semaphore:lock:permit", 3))
}
