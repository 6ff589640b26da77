package runbooks

// This file checks the manual's rule that an outage or a switchover may take a third of the TTL.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// holdInEveryPhase starts processes that hold one lock each, at all phases of their renewal
// cycles. The function that it returns requires that every lock is renewed once more.
func (s *site) holdInEveryPhase(ttl time.Duration) (requireNoLoss func()) {
	const holders = 20
	var held []*lock.Lock
	for tick := time.Tick(ttl / 3 / holders); len(held) < holders; <-tick {
		l := lock.New(s.connect(nil), lock.WithPrefix(prefix), lock.WithTTL(ttl))
		held = append(held, testenv.Acquire(s.t, l, fmt.Sprint(len(held))))
	}
	return func() {
		s.t.Helper()
		renewed := time.Now().Add(testenv.Validity(ttl))
		s.await(func(c *assert.CollectT) {
			for _, lk := range held {
				require.True(c, lk.Deadline().After(renewed) || lk.Context().Err() != nil)
			}
		})
		for _, lk := range held {
			assert.NoError(s.t, lk.Release(s.t.Context()))
		}
	}
}

func TestSentinelSwitchoverFitsShortestTTL(t *testing.T) {
	ttl, err := time.ParseDuration(find(t, operationsPage, `needs\s+a\s+TTL\s+of\s+at\s+least\s+(\d+)\s+s\b`) + "s")
	require.NoError(t, err)
	for _, kind := range redisAndValkey {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			s := sentinelSite(t, kind)
			requireNoLoss := s.holdInEveryPhase(ttl)
			sentinel.requireSwitch(s)
			requireNoLoss()
		})
	}
}

func TestSwitchoverMayTakeThirdOfTTL(t *testing.T) {
	t.Parallel()
	s := standaloneSite(t, redistest.Redis7)
	s.moveTakes = testenv.TTL / 3
	requireNoLoss := s.holdInEveryPhase(testenv.TTL)
	standalone.requireSwitch(s)
	requireNoLoss()
}

// The primary is back before a failover begins. TestHoldersSurviveSilentMachine covers one that is not.
func TestOutageMayTakeThirdOfTTL(t *testing.T) {
	for _, p := range []procedure{standalone, sentinel, cluster} {
		for name, begin := range map[string]func(*site, *redistest.Server) (end func()){
			"hung": func(_ *site, primary *redistest.Server) func() {
				primary.Pause()
				return primary.Resume
			},
			"silent": func(s *site, primary *redistest.Server) func() {
				primary.Silence(s.t)
				return primary.Resume
			},
			"restart": func(s *site, primary *redistest.Server) func() {
				s.do(primary, "SAVE")
				primary.Kill()
				return func() { primary.Restart(s.t) }
			},
		} {
			t.Run(p.command+"/"+name, func(t *testing.T) {
				t.Parallel()
				s := p.start(t, redistest.Redis7)
				requireNoLoss := s.holdInEveryPhase(testenv.TTL)
				over := time.After(testenv.TTL / 3)
				end := begin(s, s.servers[0])
				<-over
				end()
				requireNoLoss()
			})
		}
	}
}
