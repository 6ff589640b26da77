// Package schema defines the formats stored in Redis: the names of keys and
// channels (keys.go) and the value of a lock key (value.go).
//
// Two rules hold for every possible lock name. All keys that one script uses
// are in the same cluster slot (slot.go), and two names never share a key.
//
// # Keys with braces and custom keys
//
// docs/protocol.md lists the usual keys for the prefix P, the name N and the lock
// key K. If K contains braces that do not come from a hash tag in the prefix, the
// queue is <P>queue:{<T>}:<N> and the fence counter is <P>fence:{<T>}:<N>. T is the
// first of these that applies:
//
//  1. the hash tag of K, if it has one;
//  2. K itself, if it contains no "}";
//  3. the smallest decimal number that hashes to the same slot as K.
//
// The name of the grant channel is stored in the queue entry, so any unique name in
// that slot works.
//
// If a key from WithKey has the default form, it is split at its first "lock:" into
// a prefix and a name, and the usual rules apply. For any other such key, the queue
// and the counter are its siblings of kind "queue" and "fence". A sibling of K is:
//
//	<K>:<kind>         if K has a hash tag
//	<K>:<kind>:{<T>}   if K has no "{"
//	<kind>:{<T>}:<K>:  if K has a "{", but no hash tag
package schema

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

// CheckPrefix returns an error for a prefix that has an opening brace but no
// complete, non-empty hash tag: a name could complete the tag, and then the
// slots of the keys would depend on where the name has a brace.
func CheckPrefix(prefix string) error {
	if strings.Contains(prefix, "{") && hashTag(prefix) == "" {
		return errors.New("a prefix with a brace needs a complete hash tag, as in {tenant}")
	}
	return nil
}

// ReadWriteNamespace follows the prefix in the keys of a read-write lock. It must
// not contain "lock:", at which DerivedKeys splits a key.
const ReadWriteNamespace = "readwrite:"

// LockKey returns the key that holds the token of a lease.
func LockKey(prefix, name string) string { return prefix + "lock:" + name }

// LockAndQueueKeys returns LockKey(prefix, name) and the key of its wait queue,
// which is in the same slot. The lock key is usually a substring of the queue
// key, so the two share one allocation.
func LockAndQueueKeys(prefix, name string) (lock, queue string) {
	switch {
	case hashTag(prefix) != "":
		queue = prefix + "queue:" + prefix + "lock:" + name
		return queue[len(prefix)+len("queue:"):], queue
	case !strings.ContainsAny(name, "{}") && !strings.Contains(prefix, "}"): // CheckPrefix rules out "{"
		queue = prefix + "queue:{" + prefix + "lock:" + name + "}"
		return queue[len(prefix)+len("queue:{") : len(queue)-1], queue
	default:
		lock = LockKey(prefix, name)
		return lock, prefix + "queue:{" + tagFor(lock) + "}:" + name
	}
}

// GrantChannel returns the channel on which the store with the given id
// receives grants of a lock. The channel is in the lock key's slot. Where
// possible it starts with the key, because ACLs often match by prefix.
func GrantChannel(lock, id string) string {
	if hashTag(lock) != "" {
		return lock + ":" + id
	}
	if strings.Contains(lock, "{") { // a brace that follows would complete a tag
		return "{" + tagFor(lock) + "}:" + id
	}
	return lock + ":{" + tagFor(lock) + "}:" + id
}

// FenceKey returns the key of a name's fence counter. It starts with the
// prefix, is in the slot of LockKey(prefix, name), and contains the name.
//
// A prefix with a hash tag already puts all keys in one slot. Otherwise the tag
// is the lock key's own tag, or else the whole lock key. A lock key with a
// closing brace cannot be a tag, and is replaced by a number in the same slot.
func FenceKey(prefix, name string) string {
	if hashTag(prefix) != "" {
		return prefix + "fence:" + name
	}
	return prefix + "fence:{" + tagFor(LockKey(prefix, name)) + "}:" + name
}

// EpochKey returns the key that reveals a loss of data: see lua/lib/epoch.lua.
// It is among the queue keys because no name maps to it there, and ACLs for
// this library already allow it.
func EpochKey(prefix string) string { return prefix + "queue:epoch" }

// MajorityKey returns the key that records since when a majority of the given
// number of servers follows the primary: see lua/lib/majority.lua. Each number
// has its own key, so that a lower one cannot start the period of a higher one.
func MajorityKey(epochKey string, servers int) string { return epochKey + ":" + strconv.Itoa(servers) }

// FenceMarkKey returns the key that records the highest fence used to read
// or write key. If key has braces that form no tag, the result starts with "fenced:"
// or has a numeric tag.
func FenceMarkKey(key string) string { return siblingKey(key, "fenced") }

// SemaphoreQueueKey returns the key of a semaphore's wait queue, given the
// queue key that a plain lock would use.
func SemaphoreQueueKey(queue string) string { return siblingKey(queue, "places") }

// DerivedKeys returns the queue and fence counter keys for a lock key that the
// user chose. If it has the form LockKey(prefix, name), they are the usual keys
// of that prefix and name.
func DerivedKeys(lock string) (queue, fence string) {
	if prefix, name, ok := strings.Cut(lock, "lock:"); ok && name != "" && CheckPrefix(prefix) == nil {
		_, queue = LockAndQueueKeys(prefix, name)
		return queue, FenceKey(prefix, name)
	}
	return siblingKey(lock, "queue"), siblingKey(lock, "fence")
}

// Reserved reports whether key is the fence counter or the queue of some lock
// key. It undoes each form that DerivedKeys produces, and checks the result
// with DerivedKeys.
func Reserved(key string) bool {
	derives := func(lock string) bool {
		queue, fence := DerivedKeys(lock)
		return lock != "" && (key == fence || key == queue || key == SemaphoreQueueKey(queue))
	}
	if hashTag(key) == "" {
		return false
	}
	for _, rest := range []string{key, strings.TrimSuffix(key, ":places")} {
		for _, word := range []string{"fence", "queue"} {
			if lock, ok := strings.CutSuffix(rest, ":"+word); ok && derives(lock) {
				return true
			}
			// The word may also occur in the lock key. The cap keeps the cost
			// linear.
			parts := strings.SplitN(rest, word, 8)
			for i := 1; i < len(parts); i++ {
				before := strings.Join(parts[:i], word)
				if before != "" && unicode.IsLetter(rune(before[len(before)-1])) &&
					!strings.Contains(rest, "lock:") {
					continue // part of a word such as "geofence", not the end of a prefix
				}
				after := strings.TrimPrefix(rest[len(before)+len(word):], ":")
				_, name, _ := strings.Cut(after, "}:")
				if slices.ContainsFunc([]string{
					strings.TrimSuffix(before, ":"), strings.TrimSuffix(name, ":"), // siblingKey
					LockKey(before, after), LockKey(before, name), hashTag(key), after, // prefixed keys
				}, derives) {
					return true
				}
			}
		}
	}
	return false
}

// FenceKeyOf returns the fence counter that belongs to a lock key and its queue
// key. Under a prefix, the two first differ where "lock:" and "queue:" begin.
func FenceKeyOf(lock, queue string) string {
	n := 0
	for n < min(len(lock), len(queue)) && lock[n] == queue[n] {
		n++
	}
	if name, ok := strings.CutPrefix(lock[n:], "lock:"); ok && name != "" {
		if _, q := LockAndQueueKeys(lock[:n], name); queue == q || queue == SemaphoreQueueKey(q) {
			return FenceKey(lock[:n], name)
		}
	}
	return siblingKey(lock, "fence")
}

// siblingKey returns a key in the same slot as key, from which key can be
// recovered. It starts with key, because ACLs often match by prefix, unless key
// has an opening brace but no hash tag.
func siblingKey(key, kind string) string {
	switch {
	case hashTag(key) != "":
		return key + ":" + kind
	case !strings.Contains(key, "{"):
		return key + ":" + kind + ":{" + tagFor(key) + "}"
	default: // a brace that follows would complete a tag
		return kind + ":{" + tagFor(key) + "}:" + key + ":"
	}
}

// tagFor returns a hash tag that hashes to the slot of key: it has no closing
// brace and is not empty.
func tagFor(key string) string {
	if t := hashTag(key); t != "" {
		return t
	}
	if key != "" && !strings.Contains(key, "}") {
		return key
	}
	return strconv.Itoa(slotTags()[Slot(key)])
}

// slotTags returns, for each slot, the smallest number whose decimal form
// hashes to it. None has more than six digits. The table takes a few
// milliseconds to build, so it is built on first use.
var slotTags = sync.OnceValue(func() *[Slots]int {
	var table [Slots]int
	for n, missing := 1, Slots-1; missing > 0; n++ { // the slot of "0" is already correct
		slot := Slot(strconv.Itoa(n))
		if table[slot] == 0 && slot != Slot("0") {
			table[slot] = n
			missing--
		}
	}
	return &table
})

// InSlot returns a key that hashes to slot.
func InSlot(slot int) string { return strconv.Itoa(slotTags()[slot]) }
