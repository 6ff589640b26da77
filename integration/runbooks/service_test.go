package runbooks

import (
	"context"
	"fmt"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

const prefix = "{app}:"

// startService acquires 30 locks with the default TTL, and then ten more per
// second, so that some are granted in the middle of a procedure. The function
// that it returns requires that none was lost, and that locking still works.
func (s *site) startService(opts ...lock.Option) (requireNoLoss func()) {
	t := s.t
	t.Helper()
	locker := lock.New(s.client, lock.WithPrefix(prefix), lock.WithMaxWait(30*time.Second)).With(opts...)
	var held []*lock.Lock
	acquire := func() error {
		lk, err := locker.Acquire(t.Context(), fmt.Sprint(len(held)))
		if err == nil {
			held = append(held, lk)
		}
		return err
	}
	for range 30 {
		require.NoError(t, acquire())
	}
	running, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		var err error
		for tick := time.Tick(100 * time.Millisecond); err == nil && running.Err() == nil; <-tick {
			err = acquire()
		}
		done <- err
	}()
	return func() {
		t.Helper()
		stop()
		require.NoError(t, <-done)
		renewed := time.Now().Add(10 * time.Second) // only a later renewal sets a later deadline
		s.await(func(c *assert.CollectT) {
			for _, lk := range held {
				require.True(c, lk.Deadline().After(renewed) || lk.Context().Err() != nil)
			}
		})
		require.NoError(t, acquire())
		for _, lk := range held {
			require.NoError(t, lk.Release(t.Context()))
		}
	}
}
