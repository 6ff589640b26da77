package worker

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/integration/history"
)

// lateReplyStore grants the lock to a queued token. The reply to the waiter's next
// check reports the grant, but arrives after the waiter has given up. The grant's
// message arrives only while the next waiter's try is failing. A further try finds the grant.
type lateReplyStore struct {
	driver.Store // for the methods that the test does not script

	giveUp  func() // ends the first waiter's context
	notify  func(driver.Grant)
	granted driver.Grant
	replied bool
	failed  bool
}

func (s *lateReplyStore) ListenForGrants(
	_ context.Context, _ driver.Key, _ bool, notify func(driver.Grant),
) (stop func(), err error) {
	s.notify = notify
	return func() {}, nil
}

func (s *lateReplyStore) Acquire(_ context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	switch {
	case !r.Wait:
		return driver.AcquireReply{}, driver.ErrHeld
	case r.Entry == "":
		s.granted = driver.Grant{Token: r.Token, Lasts: r.TTL, Fence: 100 + int64(r.Reserve)}
		return driver.AcquireReply{Entry: "entry"}, driver.ErrHeld
	case !s.replied:
		s.replied = true
		s.giveUp()
		return driver.AcquireReply{AlreadyOurs: true, Fence: s.granted.Fence}, nil
	case !s.failed:
		s.failed = true
		s.notify(s.granted)
		return driver.AcquireReply{}, errors.New("LOADING")
	default:
		return driver.AcquireReply{AlreadyOurs: true, Fence: s.granted.Fence}, nil
	}
}

// Renew fails the request for more fences, which follows a grant of only the highest.
func (*lateReplyStore) Renew(_ context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	for i := range rs {
		done(i, driver.RenewReply{}, errors.New("LOADING"))
	}
}

func (*lateReplyStore) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	return driver.ReleaseReply{}, nil
}

func (*lateReplyStore) Wait(context.Context) error { return nil }

// A holder that relies on a grant's message starts at the lowest reserved fence, while one
// that relies on the reply starts at the highest. Both belong to the same lease.
func TestRecorderFindsLeaseWhoseMessageFollowsReply(t *testing.T) {
	// After a failed try, only a Locker without the restart check relies on the message.
	t.Run("by the message", func(t *testing.T) { findLeaseAfterLateMessage(t, true, lock.WithGracePeriod(0)) })
	t.Run("by a reply", func(t *testing.T) { findLeaseAfterLateMessage(t, false) })
}

func findLeaseAfterLateMessage(t *testing.T, trustsMessage bool, opts ...lock.Option) {
	synctest.Test(t, func(t *testing.T) {
		first, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		store := &lateReplyStore{giveUp: giveUp}
		recording := newRecordingStore(store, history.NewRecorder(1, io.Discard))
		locker := lock.NewWithStore(recording, append(opts, lock.WithFencing(), lock.WithLinger(1))...)

		failed := make(chan error, 1)
		go func() {
			_, err := locker.Acquire(first, "name")
			failed <- err
		}()
		synctest.Wait()
		lk, err := locker.Acquire(t.Context(), "name")
		require.NoError(t, err)
		require.ErrorIs(t, <-failed, context.Canceled)
		want := store.granted.Fence
		if trustsMessage {
			want = 100
		}
		require.Equal(t, lock.Fence(want), lk.Fence())
		require.Greater(t, store.granted.Fence, int64(100), "the entry reserved no fences")

		for _, fence := range []int64{100, store.granted.Fence} {
			require.Equal(t, int64(100), recording.lease("name", fence).fence, "the lease of fence %d", fence)
		}
		require.NoError(t, lk.Release(t.Context()))
		require.NoError(t, locker.Wait(t.Context()))
	})
}

// A check in doubt can take a free lock with one fence, although its queue entry reserves
// more. The reply to the next check looks like a grant from the queue.
func TestRecorderKeepsReservedFencesOutOfEarlierLease(t *testing.T) {
	var events bytes.Buffer
	s := newRecordingStore(nil, history.NewRecorder(1, &events))
	key := driver.Key{Lock: "lock:name"}
	earlier := driver.AcquireRequest{Key: key, Token: "earlier", TTL: time.Minute, Fence: driver.FenceCounter}
	s.recordReply(1*time.Second, &earlier, &driver.AcquireReply{Fence: 100}, nil)

	waiter := earlier
	waiter.Token, waiter.Reserve = "waiter", 16
	s.recordReply(2*time.Second, &waiter, &driver.AcquireReply{Entry: "entry"}, driver.ErrHeld)
	waiter.Entry, waiter.Reserve = "entry", 0
	s.recordReply(3*time.Second, &waiter, &driver.AcquireReply{Entry: "entry"}, driver.ErrUnknown)
	s.recordReply(4*time.Second, &waiter, &driver.AcquireReply{AlreadyOurs: true, Fence: 105}, nil)

	require.Equal(t, 1*time.Second, s.lease("name", 100).sent)
	lease := s.lease("name", 105)
	require.Equal(t, 2*time.Second, lease.sent, "the last check that found the token queued")
	var renewals []history.Event
	history.Collect(&events, func(e history.Event) { renewals = append(renewals, e) })
	require.Len(t, renewals, 1)
	require.Equal(t, history.Renewed, renewals[0].Kind)
	require.Equal(t, lease.fence, renewals[0].Lease)
	require.Equal(t, 4*time.Second, renewals[0].Sent, "the check that found the token in the key")
}
