package coordinator

import (
	"cmp"
	"crypto/rand"
	"errors"

	"github.com/google/uuid"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
)

// NewToken returns a random version 8 UUID. Version 8 tells waiters that the
// holder's release serves the wait queue; version 4, that it only publishes a
// message. Filling the UUID in place saves the allocation of uuid.NewRandom.
func NewToken() string { return newToken(0x80) }

func newToken(version byte) string {
	var id uuid.UUID
	rand.Read(id[:]) // never fails
	id[6] = id[6]&0x0f | version
	id[8] = id[8]&0x3f | 0x80 // variant of RFC 9562
	return id.String()
}

// tokenFor returns a token whose version says whether its holder serves the
// wait queue of key.
func (c *Coordinator) tokenFor(key string) string {
	if c.queuer == nil || c.noQueue.Has(key) {
		return newToken(0x40)
	}
	return NewToken()
}

// trackToken updates the token, its wait queue entry (Place) and its count of
// in-doubt sends after a command has returned reply and err.
func (a *attempt) trackToken(req *driver.AcquireRequest, reply *driver.AcquireReply, err error) {
	r := &a.request
	a.panics.Record(a.params.Logger, r.Key.Lock, reply.Partial)
	r.Unanswered = driver.Unanswered(r.Unanswered, err)
	switch {
	case reply.PlaceLost && !errors.Is(err, driver.ErrHeld): // the entry may still be granted
		if errors.Is(err, driver.ErrUnknown) {
			a.inDoubt.Add()
		}
		r.Place = cmp.Or(r.Place, reply.Place)
		a.rollBack()
		r.Token, r.Place, r.Resent = "", "", false
		a.seenQueued, a.inDoubt = lease.Instant{}, lease.InDoubt{}
		return
	case reply.PlaceLost:
		if a.seenQueued = (lease.Instant{}); a.inDoubt.Sends > 0 {
			// An in-doubt send may still join the queue or take the lock.
			a.rollBack()
		}
		r.Token, r.Resent, a.inDoubt = "", false, lease.InDoubt{}
	case err != nil && reply.TokenSpent: // the store rolls the token back itself
		r.Token, r.Resent, a.inDoubt = a.tokenFor(r.Key.Lock), false, lease.InDoubt{}
	case errors.Is(err, driver.ErrUnknown):
		a.lastUnknown = err
		a.inDoubt.Add()
	case err != nil:
	case reply.Token != "":
		r.Token, a.inDoubt = reply.Token, lease.InDoubt{}
	case reply.AlreadyOurs && a.inDoubt.Sends > 0: // an in-doubt send took the lock
		a.inDoubt.Sends--
	}
	if err == nil && reply.Token == "" && r.Place != "" {
		// Keep the entry in case the grant goes unused. If the token were
		// queued again, a late message about this grant could pass for a new
		// grant.
		return
	}
	if req.Wait || err == nil {
		if r.Place == "" {
			a.reservedFences = r.Reserve
		}
		r.Place = reply.Place
	}
}
