package schema

import "github.com/lock/lock/driver"

// A Kind is the kind of lock that a store provides.
type Kind uint8

// The kinds. All but Plain have permits, and store their holders in a hash.
const (
	Plain     Kind = iota // one holder
	Semaphore             // one holder per permit
	ReadSide              // the readers of a read-write lock
	WriteSide             // its writer, which has the only permit
)

// KindOf returns the kind of s and its number of permits, which is zero for Plain.
func KindOf(s driver.Store) (kind Kind, permits int) {
	switch s := s.(type) {
	case driver.ReadWriter:
		if s.Reads() {
			return ReadSide, max(s.Places(), 1)
		}
		return WriteSide, max(s.Places(), 1)
	case driver.Semaphore:
		return Semaphore, max(s.Places(), 1)
	}
	return Plain, 0
}

// PermitOf returns the index of the permit that a semaphore's fence belongs to.
func PermitOf(fence int64) int { return int(fence % 1000) }

// ReadWrite reports whether k is a side of a read-write lock.
func (k Kind) ReadWrite() bool { return k == ReadSide || k == WriteSide }

// Namespace returns what follows the prefix in the keys of this kind.
func (k Kind) Namespace() string {
	return [...]string{Semaphore: "semaphore:", ReadSide: ReadWriteNamespace, WriteSide: ReadWriteNamespace}[k]
}

// ChannelSuffix returns the end of the name of a waiter's channel, by which
// scripts tell the queue's readers from its writers.
func (k Kind) ChannelSuffix() string { return [...]string{ReadSide: ":read", WriteSide: ":write"}[k] }
