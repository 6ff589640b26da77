package semaphore_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// model sends commands to a Store, and predicts their results.
type model struct {
	t       *testing.T
	rng     *rand.Rand
	store   driver.Store
	key     driver.Key
	permits int
	expiry  map[string]time.Time // by holder's token
	permit  map[string]int64     // by holder's token
	fence   int64                // the latest
	log     []string
}

// live checks that the unexpired holders have distinct permits, and returns
// their number.
func (m *model) live() int {
	seen := map[int64]string{}
	for token, expiry := range m.expiry {
		if expiry.After(time.Now()) {
			require.Empty(m.t, seen[m.permit[token]], "%v", m.log)
			seen[m.permit[token]] = token
		}
	}
	return len(seen)
}

// someHolder returns a holder's token, or a new token if there is none.
func (m *model) someHolder() string {
	first := ""
	for token := range m.expiry { // the smallest, so that a seed is reproducible
		if first == "" || token < first {
			first = token
		}
	}
	if first == "" {
		return m.token()
	}
	return first
}

func (m *model) token() string {
	var id uuid.UUID
	for i := range id {
		id[i] = byte(m.rng.Uint32())
	}
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	return id.String()
}

// acquire requests a permit or, with from, takes over that holder's.
func (m *model) acquire(from string, ttl time.Duration) {
	before, token := m.live(), m.token()
	got, err := m.store.Acquire(m.t.Context(), driver.AcquireRequest{
		Key: m.key, Token: token, From: from, TTL: ttl, Fence: driver.FenceCounter, WantHolder: true, Resent: true,
	})
	m.log = append(m.log, fmt.Sprintf("acquire from %q for %v: %v, %v", from, ttl, got.Fence, err))
	if from == "" {
		require.Equal(m.t, before < m.permits, err == nil, "%d of %d: %v", before, m.permits, m.log)
		require.Less(m.t, got.Fence%1000, int64(m.permits))
	}
	if err == nil {
		require.Greater(m.t, got.Fence, m.fence)
		delete(m.expiry, from)
		m.fence, m.expiry[token], m.permit[token] = got.Fence, time.Now().Add(ttl), got.Fence%1000
	}
}

func (m *model) renew(token string, ttl time.Duration) {
	requests := []driver.RenewRequest{{Key: m.key, Token: token, TTL: ttl}}
	m.store.Renew(m.t.Context(), requests, func(_ int, _ driver.RenewReply, err error) {
		m.log = append(m.log, fmt.Sprintf("renew for %v: %v", ttl, err))
		expiry, holds := m.expiry[token]
		require.Equal(m.t, holds && expiry.After(time.Now()), err == nil, "%v", m.log)
		if later := time.Now().Add(ttl); err == nil && later.After(expiry) {
			m.expiry[token] = later
		}
	})
}

func (m *model) release(token string) {
	_, err := m.store.Release(m.t.Context(), driver.ReleaseRequest{Key: m.key, Token: token, TTL: time.Minute})
	m.log = append(m.log, fmt.Sprint("release: ", err))
	delete(m.expiry, token)
}

func TestStoreMatchesModelUnderRandomCommands(t *testing.T) {
	for seed := range testenv.Scale[uint64](100, 10) {
		synctest.Test(t, func(t *testing.T) {
			rdb := redistest.MiniClient(t, redistest.Mini(t))
			m := model{
				t:      t,
				rng:    rand.New(rand.NewPCG(seed, 1)),
				expiry: map[string]time.Time{},
				permit: map[string]int64{},
			}
			m.permits = 1 + m.rng.IntN(5)
			m.store = semaphore.NewStore(rdb, m.permits)
			m.key.Lock, m.key.Queue = schema.LockAndQueueKeys(prefix, "x")
			m.key.Fence = schema.FenceKey(prefix, "x")
			for range 60 {
				ttl := time.Duration(1+m.rng.IntN(20)) * time.Second
				switch m.rng.IntN(10) {
				case 0, 1, 2, 3:
					m.acquire("", ttl)
				case 4:
					m.acquire(m.someHolder(), ttl)
				case 5, 6:
					m.renew(m.someHolder(), ttl)
				case 7:
					m.release(m.someHolder())
				case 8:
					time.Sleep(time.Duration(m.rng.IntN(8000)) * time.Millisecond)
				case 9:
					if m.rng.IntN(3) == 0 {
						time.Sleep(time.Millisecond) // orders this Resize after the previous one
						m.permits = 1 + m.rng.IntN(5)
						require.NoError(t, semaphore.Resize(t.Context(), rdb, m.key.Lock, m.permits))
						m.log = append(m.log, fmt.Sprintf("%d permits", m.permits))
					}
				}
				m.live()
			}
		})
	}
}
