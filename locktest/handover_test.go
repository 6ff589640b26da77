package locktest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/locktest"
)

// hookedStore runs hooks around the Acquire calls that take over a ticket.
// before runs only once.
type hookedStore struct {
	*locktest.Memory
	before func() error
	after  func()
}

func (s *hookedStore) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	if r.From != "" && s.before != nil {
		f := s.before
		s.before = nil
		if err := f(); err != nil {
			return driver.AcquireReply{}, err
		}
	}
	reply, err := s.Memory.Acquire(ctx, r)
	if r.From != "" && s.after != nil {
		s.after()
	}
	return reply, err
}

// A waiter must not inherit the token of a Resume whose ticket is spent, or
// it would never get the free lock.
func TestResumeWithUsedTicketDoesNotBlockWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &hookedStore{Memory: locktest.New(t)}
		l := lock.NewWithStore(s)
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		ticket, err := lk.Handover(t.Context())
		require.NoError(t, err)
		require.NoError(t, l.ReleaseTicket(t.Context(), ticket))
		got := make(chan error, 1)
		s.before = func() error {
			go func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
				defer cancel()
				lk, err := l.Acquire(ctx, "n")
				if err == nil {
					_ = lk.Release(ctx)
				}
				got <- err
			}()
			time.Sleep(time.Millisecond)
			return nil
		}
		_, err = l.Resume(t.Context(), ticket)
		require.ErrorIs(t, err, lock.ErrLost)
		require.Empty(t, s.Held())
		require.NoError(t, <-got, "the waiter must get the free lock")
	})
}

// If Resume fails without effect, the ticket keeps the lock, and a waiter must
// not inherit the takeover.
func TestResumeFailureDoesNotPassTicketToWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &hookedStore{Memory: locktest.New(t)}
		l := lock.NewWithStore(s)
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		ticket, err := lk.Handover(t.Context())
		require.NoError(t, err)
		start := time.Now()
		got := make(chan time.Duration, 1)
		s.before = func() error {
			go func() {
				lk, err := l.Acquire(context.Background(), "n")
				took := time.Since(start)
				if err == nil {
					_ = lk.Release(context.Background())
				}
				got <- took
			}()
			time.Sleep(time.Millisecond)
			return errors.New("connection refused")
		}
		_, err = l.Resume(t.Context(), ticket)
		require.ErrorContains(t, err, "refused")
		require.Greater(t, <-got, 9*time.Second, "the ticket is valid for a TTL")
	})
}

func TestHandoverWithinDoIsNotLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l, other := lock.NewWithStore(m), lock.NewWithStore(m)
		require.NoError(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			ticket, err := lk.Handover(ctx)
			require.NoError(t, err)
			next, err := other.Resume(t.Context(), ticket)
			require.NoError(t, err)
			require.NoError(t, next.Release(t.Context()))
			time.Sleep(11 * time.Second)
			return nil
		}))
	})
}

// If the context ends as the reply arrives, the ticket may be spent.
func TestResumeCancelledReportsUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &hookedStore{Memory: locktest.New(t)}
		l := lock.NewWithStore(s)
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		ticket, err := lk.Handover(t.Context())
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		s.after = cancel
		_, err = l.Resume(ctx, ticket)
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, err, lock.ErrUnknown)
		s.after = nil
		_, err = l.Resume(t.Context(), ticket)
		require.ErrorIs(t, err, lock.ErrLost, "the cancelled call has spent the ticket")
		require.NoError(t, l.Wait(t.Context()))
	})
}

// Two variants have different names for one key.
func TestHandoffKeepsRequestedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := locktest.New(t)
		l := lock.NewWithStore(m)
		old := l.With(lock.WithKey(func(id string) string { return "lock:user:" + id }))
		a, err := l.Acquire(t.Context(), "user:42")
		require.NoError(t, err)
		time.AfterFunc(time.Millisecond, func() { _ = a.Release(context.Background()) })
		b, err := old.Acquire(t.Context(), "42")
		require.NoError(t, err)
		require.Equal(t, "42", b.Name())
		ticket, err := b.Handover(t.Context())
		require.NoError(t, err)
		c, err := old.Resume(t.Context(), ticket)
		require.NoError(t, err)
		_ = c.Release(t.Context())
	})
}

// The ticket is spent once the store has replied, so Resume must not give up
// then.
func TestResumeAcceptsReplyAfterMaxWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &hookedStore{Memory: locktest.New(t)}
		l := lock.NewWithStore(s, lock.WithMaxWait(time.Second))
		lk, err := l.Acquire(t.Context(), "n")
		require.NoError(t, err)
		ticket, err := lk.Handover(t.Context())
		require.NoError(t, err)
		s.after = func() { time.Sleep(1001 * time.Millisecond) }
		next, err := l.Resume(t.Context(), ticket)
		require.NoError(t, err)
		require.NoError(t, next.Release(t.Context()))
	})
}
