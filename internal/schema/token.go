package schema

import (
	"crypto/rand"

	"github.com/google/uuid"
)

// NewToken returns a random version 8 UUID, which tells waiters that its
// holder's release serves the wait queue.
func NewToken() string { return newToken(0x80) }

// NewQueueUnawareToken returns a random version 4 UUID, which tells waiters that
// its holder's release only publishes a message.
func NewQueueUnawareToken() string { return newToken(0x40) }

// newToken fills the UUID in place, which saves the allocation of
// uuid.NewRandom.
func newToken(version byte) string {
	var id uuid.UUID
	rand.Read(id[:]) // never fails
	id[6] = id[6]&0x0f | version
	id[8] = id[8]&0x3f | 0x80 // variant of RFC 9562
	return id.String()
}
