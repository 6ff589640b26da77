package locktest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/locktest"
)

// job is a user's code under test. It stops when its lock is lost.
func job(ctx context.Context) error {
	for range 1000 {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
	return nil
}

// Time in the bubble is virtual, so the test takes about a millisecond.
func TestJobStopsWhenLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := locktest.New(t)
		locker := lock.NewWithStore(locks)
		time.AfterFunc(time.Minute, func() { locks.Lose("job") })
		start := time.Now()
		err := locker.Do(t.Context(), "job", job)
		if took := time.Since(start); !errors.Is(err, lock.ErrLost) || took > 65*time.Second {
			t.Errorf("%v after %v", err, took)
		}
	})
}
