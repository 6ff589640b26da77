package semaphore_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// game sends commands to a Store at random, and knows what each has to do.
type game struct {
	t     *testing.T
	dice  *rand.Rand
	store driver.Store
	key   driver.Key
	count int                  // how many places there are
	until map[string]time.Time // of those who hold one
	place map[string]int64     // theirs
	fence int64                // the last
	log   []string
}

// live returns how many hold a place for certain, after it has checked that each has its own.
func (g *game) live() int {
	seen := map[int64]string{}
	for token, until := range g.until {
		if until.After(time.Now()) {
			require.Empty(g.t, seen[g.place[token]], "%v", g.log)
			seen[g.place[token]] = token
		}
	}
	return len(seen)
}

// any returns the token of a holder, if there is one.
func (g *game) any() string {
	first := ""
	for token := range g.until { // in any order: so the smallest, to play the same game again
		if first == "" || token < first {
			first = token
		}
	}
	if first == "" {
		return g.token()
	}
	return first
}

func (g *game) token() string {
	var id uuid.UUID
	for i := range id {
		id[i] = byte(g.dice.Uint32())
	}
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	return id.String()
}

// take asks for a place or, with from, takes one over.
func (g *game) take(from string, ttl time.Duration) {
	before, token := g.live(), g.token()
	got, err := g.store.Acquire(g.t.Context(), driver.AcquireRequest{
		Key: g.key, Token: token, From: from, TTL: ttl, Fence: driver.FenceCounter, WantHolder: true, Resent: true,
	})
	g.log = append(g.log, fmt.Sprintf("take from %q for %v: %v, %v", from, ttl, got.Fence, err))
	if from == "" {
		require.Equal(g.t, before < g.count, err == nil, "%d of %d: %v", before, g.count, g.log)
		require.Less(g.t, got.Fence%1000, int64(g.count))
	}
	if err == nil {
		require.Greater(g.t, got.Fence, g.fence)
		delete(g.until, from)
		g.fence, g.until[token], g.place[token] = got.Fence, time.Now().Add(ttl), got.Fence%1000
	}
}

func (g *game) renew(token string, ttl time.Duration) {
	g.store.Renew(g.t.Context(), []driver.RenewRequest{{Key: g.key, Token: token, TTL: ttl}}, func(_ int, _ driver.RenewReply, err error) {
		g.log = append(g.log, fmt.Sprintf("renew for %v: %v", ttl, err))
		until, holds := g.until[token]
		require.Equal(g.t, holds && until.After(time.Now()), err == nil, "%v", g.log)
		if later := time.Now().Add(ttl); err == nil && later.After(until) {
			g.until[token] = later
		}
	})
}

func (g *game) release(token string) {
	_, err := g.store.Release(g.t.Context(), driver.ReleaseRequest{Key: g.key, Token: token, TTL: time.Minute})
	g.log = append(g.log, fmt.Sprint("release: ", err))
	delete(g.until, token)
}

func TestWhateverIsAskedInWhateverOrderEachHasAPlaceOfItsOwn(t *testing.T) {
	for seed := range testenv.Scale[uint64](100, 10) {
		synctest.Test(t, func(t *testing.T) {
			rdb := redistest.MiniClient(t, redistest.Mini(t))
			g := game{t: t, dice: rand.New(rand.NewPCG(seed, 1)), until: map[string]time.Time{}, place: map[string]int64{}}
			g.count = 1 + g.dice.IntN(5)
			g.store = semaphore.NewStore(rdb, g.count)
			g.key.Lock, g.key.Queue = schema.LockAndQueueKeys(prefix, "x")
			g.key.Fence = schema.FenceKey(prefix, "x")
			for range 60 {
				ttl := time.Duration(1+g.dice.IntN(20)) * time.Second
				switch g.dice.IntN(10) {
				case 0, 1, 2, 3:
					g.take("", ttl)
				case 4:
					g.take(g.any(), ttl)
				case 5, 6:
					g.renew(g.any(), ttl)
				case 7:
					g.release(g.any())
				case 8:
					time.Sleep(time.Duration(g.dice.IntN(8000)) * time.Millisecond)
				case 9:
					if g.dice.IntN(3) == 0 {
						time.Sleep(time.Millisecond) // an earlier Resize does not count any more
						g.count = 1 + g.dice.IntN(5)
						require.NoError(t, semaphore.Resize(t.Context(), rdb, g.key.Lock, g.count))
						g.log = append(g.log, fmt.Sprintf("%d places", g.count))
					}
				}
				g.live()
			}
		})
	}
}
