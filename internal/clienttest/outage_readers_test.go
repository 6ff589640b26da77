package clienttest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
)

// oneName makes all waiters of a section compete for the same name.
type oneName struct{ section }

func (s oneName) Do(ctx context.Context, _ string, fn func(context.Context) error) error {
	return s.section.Do(ctx, "n", fn)
}

// Unlike a lock's waiters, the readers of one name ask Redis concurrently.
func TestOutageOfReadersCostsLikePlainLoop(t *testing.T) {
	const readers = 50
	for name, begin := range map[string]func(*redistest.Proxy) (heal func()){
		"Frozen server":  func(p *redistest.Proxy) func() { return p.On(everything, redistest.HoldRequest()).Off },
		"Silent machine": func(p *redistest.Proxy) func() { p.Silence(); return p.Heal },
		"Proxy errors": func(p *redistest.Proxy) func() {
			return p.On(redistest.Any(), redistest.ReplyError("ERR no upstream host")).Off
		},
	} {
		t.Run(name, func(t *testing.T) {
			measure := func(newSection func(*redis.Client) section) (spent cost) {
				synctest.Test(t, func(t *testing.T) {
					o := newOutage(t, true, func(rdb *redis.Client) section { return oneName{newSection(rdb)} })
					o.connect(1)
					o.wait(readers, begin(o.Proxy))
					time.Sleep(2 * testenv.TTL) // includes the cleanup
					spent = cost{int(o.dials.Load()), len(o.Proxy.Commands()) - o.before, int(o.served.Load())}
				})
				return spent
			}
			ours := measure(func(rdb *redis.Client) section {
				read, _ := rwlock.New(rdb)
				return read
			})
			requireSmallMultiple(t, name, ours, measure(func(rdb *redis.Client) section { return plainLoop{rdb} }), 0)
			require.Equal(t, readers, ours.served)
		})
	}
}
