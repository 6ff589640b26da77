package worker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/integration/history"
)

// recordingStore is a Store that records confirmed renewals, and when each lease was
// requested.
type recordingStore struct {
	driver.Store
	rec         *history.Recorder
	isSemaphore bool // whether the Store is a semaphore

	mu     sync.Mutex            // guards the fields below
	leases map[string][]*request // the most recent, by name
	tokens map[string]*request   // of queued waiters and holders
}

// request is a token's latest acquire command.
type request struct {
	sent      time.Duration
	lasts     time.Duration // the initial length of a grant from the wait queue
	fence     int64         // the lease's lowest fence; 0 until granted
	last      int64         // the lease's highest fence
	reserve   int64         // extra fences that its queue entry reserves
	published *driver.Grant // may arrive before the reply that confirms the queue entry
	ignored   bool          // the token serves a claim, whose holder records its own deadlines
}

func newRecordingStore(s driver.Store, rec *history.Recorder) *recordingStore {
	_, isSemaphore := s.(driver.Semaphore)
	_, isReadWrite := s.(driver.ReadWriter)
	return &recordingStore{
		Store: s, rec: rec, isSemaphore: isSemaphore && !isReadWrite,
		leases: map[string][]*request{}, tokens: map[string]*request{},
	}
}

// Moves implements driver.Mover, which claims with the caller's token need.
func (s *recordingStore) Moves() { s.Store.(driver.Mover).Moves() }

// CheckDurability implements driver.Durable, which strict Lockers need.
func (s *recordingStore) CheckDurability(d driver.Durability) error {
	return s.Store.(driver.Durable).CheckDurability(d)
}

// semaphoreStore is a recordingStore that also implements driver.Semaphore.
type semaphoreStore struct{ *recordingStore }

func (s semaphoreStore) Places() int { return s.Store.(driver.Semaphore).Places() }

// name returns the history's name for the lock granted with the given fence. Each permit
// of a semaphore counts as a separate lock.
func (s *recordingStore) name(key driver.Key, fence int64) string {
	_, name, _ := strings.Cut(key.Lock, "lock:")
	return s.permitName(name, fence)
}

func (s *recordingStore) permitName(name string, fence int64) string {
	if s.isSemaphore {
		return fmt.Sprint(name, history.PermitSeparator, fence%1000)
	}
	return name
}

func (s *recordingStore) requestLocked(token string) *request {
	a := s.tokens[token]
	if a == nil {
		a = &request{}
		s.tokens[token] = a
	}
	return a
}

func (s *recordingStore) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	called := history.Now()
	reply, err := s.Store.Acquire(ctx, r)
	s.recordReply(called, &r, &reply, err)
	return reply, err
}

// AcquireEach implements driver.Grouper.
func (s *recordingStore) AcquireEach(
	ctx context.Context, rs []driver.AcquireRequest, done func(int, driver.AcquireReply, error),
) {
	called := history.Now()
	s.Store.(driver.Grouper).AcquireEach(ctx, rs, func(i int, reply driver.AcquireReply, err error) {
		s.recordReply(called, &rs[i], &reply, err)
		done(i, reply, err)
	})
}

// recordReply records the result of a request made at called.
func (s *recordingStore) recordReply(
	called time.Duration, r *driver.AcquireRequest, reply *driver.AcquireReply, err error,
) {
	token := r.Token
	if reply.Token != "" {
		token = reply.Token
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Reusable || r.Fence == driver.FenceOff { // the caller's token, or the one that waits for it
		s.requestLocked(token).ignored = true
		return
	}
	if reply.Entry != "" && r.Entry == "" { // even if the queue entry is in doubt
		s.requestLocked(token).reserve = int64(r.Reserve)
	}
	switch {
	case err == nil:
		a, sent := s.requestLocked(token), sentAt(reply.Sent, called)
		_, isReadWrite := s.Store.(driver.ReadWriter)
		awaitsGrant := a.sent != 0 && a.fence == 0
		if awaitsGrant && reply.Fence != 0 && (reply.AlreadyOurs || isReadWrite) { // the message may still come
			s.anticipateGrantLocked(r.Key, a, reply.Fence)
		}
		if a.fence != 0 && reply.Fence == a.last && (reply.AlreadyOurs || a.published != nil) {
			// The grant may have been published: by a release or, for a read-write lock, by this
			// very command. The caller may rely on either deadline.
			s.rec.Add(history.Event{
				Kind: history.Renewed, Name: s.name(r.Key, a.fence), At: history.Now(), Sent: sent,
				TTL: r.TTL, Lease: a.fence, Deadline: sent + r.TTL - Drift(r.TTL),
			})
			break
		}
		if a.fence != 0 { // the previous grant expired unused
			a = &request{}
			s.tokens[token] = a
		}
		a.sent, a.fence, a.last = sent, reply.Fence, reply.Fence
		if !reply.AlreadyOurs {
			a.fence -= int64(r.Reserve)
		}
		s.addLocked(s.name(r.Key, a.fence), a)
	case reply.Entry != "" && errors.Is(err, lock.ErrHeld):
		a := s.requestLocked(token)
		// An earlier grant may have arrived too late to be used.
		if a.fence != 0 && (a.published == nil || a.published.Fence > a.last) {
			a = &request{reserve: a.reserve, published: a.published}
			s.tokens[token] = a
		}
		a.sent = sentAt(reply.Sent, called)
		s.grantLocked(r.Key, a)
	}
}

// ListenForGrants records the grants that releases publish.
func (s *recordingStore) ListenForGrants(
	ctx context.Context, key driver.Key, ready bool, deliver func(driver.Grant),
) (stop func(), err error) {
	return s.Store.(driver.Queuer).ListenForGrants(ctx, key, ready, func(g driver.Grant) {
		if g.Token != "" {
			s.recordGrant(key, g)
		}
		deliver(g)
	})
}

func (s *recordingStore) recordGrant(key driver.Key, g driver.Grant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.requestLocked(g.Token)
	a.published = &g
	s.grantLocked(key, a)
}

// grantLocked joins a published grant with the waiter's command, whichever came first.
func (s *recordingStore) grantLocked(key driver.Key, a *request) {
	if a.published != nil && a.sent != 0 && a.fence == 0 {
		a.fence, a.last, a.lasts = a.published.Fence-a.reserve, a.published.Fence, a.published.Lasts
		s.addLocked(s.name(key, a.fence), a)
	}
}

// anticipateGrantLocked records a grant that a reply has reported before its message. The
// lease is assumed to include the fences that the queue entry reserves, except for those
// of an earlier lease: a check in doubt may have taken the key itself, with fewer fences.
func (s *recordingStore) anticipateGrantLocked(key driver.Key, a *request, last int64) {
	name, first := s.name(key, last), last-a.reserve
	if earlier := s.leaseLocked(name, last); earlier.last < last {
		first = max(first, earlier.last+1)
	}
	a.fence, a.last, a.published = first, last, &driver.Grant{Fence: last}
	s.addLocked(name, a)
}

func (s *recordingStore) addLocked(name string, a *request) {
	const keep = 16
	all := append(s.leases[name], a)
	s.leases[name] = all[max(0, len(all)-keep):]
}

// lease returns the lease that contains fence: the one with the highest first fence that
// does not exceed it.
func (s *recordingStore) lease(name string, fence int64) request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leaseLocked(name, fence)
}

func (s *recordingStore) leaseLocked(name string, fence int64) request {
	var found request
	for _, a := range s.leases[name] {
		if found.fence < a.fence && a.fence <= fence {
			found = *a
		}
	}
	return found
}

func (s *recordingStore) Renew(
	ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error),
) {
	called := history.Now()
	s.Store.Renew(ctx, rs, func(i int, reply driver.RenewReply, err error) {
		defer done(i, reply, err) // record first, so that a kill cannot lose the event
		if err != nil {
			return
		}
		s.mu.Lock()
		a := *s.requestLocked(rs[i].Token)
		s.mu.Unlock()
		if !a.ignored {
			sent := sentAt(reply.Sent, called)
			s.rec.Add(history.Event{
				Kind: history.Renewed, Name: s.name(rs[i].Key, a.fence), At: history.Now(), Sent: sent,
				TTL: rs[i].TTL, Lease: a.fence, Deadline: sent + rs[i].TTL - Drift(rs[i].TTL),
			})
		}
	})
}

func (s *recordingStore) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	reply, err := s.Store.Release(ctx, r)
	s.released(r.Token, err)
	return reply, err
}

// ReleaseEach implements driver.Grouper.
func (s *recordingStore) ReleaseEach(
	ctx context.Context, rs []driver.ReleaseRequest, done func(int, driver.ReleaseReply, error),
) {
	s.Store.(driver.Grouper).ReleaseEach(ctx, rs, func(i int, reply driver.ReleaseReply, err error) {
		s.released(rs[i].Token, err)
		done(i, reply, err)
	})
}

func (s *recordingStore) released(token string, err error) {
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.tokens, token)
	}
}

// sentAt returns when a command was sent. The Store reports a time only if the command
// waited in the process after the call.
func sentAt(sent time.Time, called time.Duration) time.Duration {
	if sent.IsZero() {
		return called
	}
	ago := time.Since(sent)
	return history.Now() - ago
}
