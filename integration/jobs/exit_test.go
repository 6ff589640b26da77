package jobs

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A departure makes a process exit, and returns when Redis has written its key.
type departure func(t *testing.T, s *site, l *lock.Locker, exit func())

func TestNameIsFreeAfterCrash(t *testing.T) {
	testExpiry(t, func(t *testing.T, _ *site, l *lock.Locker, exit func()) {
		lk, err := l.TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		exit()
		_ = lk.Release(t.Context()) // cannot reach Redis
	})
}

func TestNameIsFreeAfterLateAcquire(t *testing.T) {
	testExpiry(t, func(t *testing.T, s *site, l *lock.Locker, exit func()) {
		for _, w := range s.worlds {
			defer w.Proxy.On(usesJobKey, redistest.HoldRequest()).Off()
		}
		time.AfterFunc(100*ms, exit)
		_, err := l.TryAcquire(t.Context(), "job")
		require.Error(t, err)
		time.Sleep(30 * time.Second)
	})
}

// testExpiry checks for how long the key of a process that has exited blocks the name.
func testExpiry(t *testing.T, depart departure) {
	const margin = 100 * ms
	for _, sc := range []scenario{
		{kind: plain, durability: basic},
		{kind: plain, durability: basic, fenced: true},
		{kind: plain, durability: replicas},
		{kind: plain, durability: majority},
		{kind: onePermit, durability: basic},
		{kind: writer, durability: basic},
		{kind: quorum, durability: basic},
	} {
		for _, c := range []struct{ window, minHold, blocks time.Duration }{
			{time.Minute, minHold, 2 * time.Minute},
			{3 * time.Second, minHold, ttl},
			{0, minHold, ttl},
			{time.Minute, 0, ttl},
		} {
			name := fmt.Sprintf("%s,%s,fenced=%t,window=%v,hold=%v",
				sc.kind, sc.durability, sc.fenced, c.window, c.minHold)
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newSite(t, sc)
					l, exit := s.connect(t, 0)
					other, _ := s.connect(t, 1)
					testenv.Release(t, testenv.Acquire(t, l, "first")) // connects
					depart(t, s, l.With(lock.WithRetryWindow(c.window), lock.WithMinHold(c.minHold)), exit)

					time.Sleep(c.blocks - margin)
					require.ErrorIs(t, probe(t, other), lock.ErrHeld)
					time.Sleep(2 * margin)
					require.NoError(t, probe(t, other))
				})
			})
		}
	}
}

// probe returns nil if the job's name is free.
func probe(t *testing.T, l *lock.Locker) error {
	lk, err := l.TryAcquire(t.Context(), "job")
	if err != nil {
		return err
	}
	return lk.Release(t.Context())
}
