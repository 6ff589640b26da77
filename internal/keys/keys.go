// Package keys says where a name lives in Redis. Keys that one script touches have to be in one cluster slot, for
// every name that a user may think of, and two names must never share a key.
package keys

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

// CheckPrefix returns an error for a prefix that has an opening brace but no complete, non-empty hash tag: a name could
// complete the tag, and then the slots of the keys would depend on where the name has a brace.
func CheckPrefix(prefix string) error {
	if strings.Contains(prefix, "{") && tag(prefix) == "" {
		return errors.New("a prefix with a brace needs a complete hash tag, as in {tenant}")
	}
	return nil
}

// Lock returns the key that holds the token of a lease.
func Lock(prefix, name string) string { return prefix + "lock:" + name }

// Turns returns Lock(prefix, name), and the key of the queue of those who wait for it, which is in the same slot. The latter has the
// former in it, so that mostly they share their memory.
func Turns(prefix, name string) (lock, queue string) {
	switch {
	case tag(prefix) != "":
		queue = prefix + "queue:" + prefix + "lock:" + name
		return queue[len(prefix)+len("queue:"):], queue
	case !strings.ContainsAny(name, "{}") && !strings.Contains(prefix, "}"): // nor has the prefix a "{": see CheckPrefix
		queue = prefix + "queue:{" + prefix + "lock:" + name + "}"
		return queue[len(prefix)+len("queue:{") : len(queue)-1], queue
	default:
		lock = Lock(prefix, name)
		return lock, prefix + "queue:{" + tagFor(lock) + "}:" + name
	}
}

// Channel returns the channel, in the slot of a lock's key, on which one who waits for it is told of a grant. It begins with the key,
// as access to channels is often granted like that.
func Channel(lock, id string) string {
	if tag(lock) != "" {
		return lock + ":" + id
	}
	if strings.Contains(lock, "{") { // a brace that follows would complete a tag
		return "{" + tagFor(lock) + "}:" + id
	}
	return lock + ":{" + tagFor(lock) + "}:" + id
}

// Fence returns the key of the fence counter of a name. It begins with the prefix, is in the slot of Lock(prefix,
// name), and tells the name.
//
// A prefix with a hash tag brings all keys into one slot by itself. Otherwise the lock key's own tag is repeated, or the
// whole lock key becomes the tag; a lock key that can't be a tag, as it has a closing brace, is replaced by a number
// whose slot is the same.
func Fence(prefix, name string) string {
	if tag(prefix) != "" {
		return prefix + "fence:" + name
	}
	return prefix + "fence:{" + tagFor(Lock(prefix, name)) + "}:" + name
}

// Mark returns the key that keeps the highest fence with which the given one was written.
func Mark(key string) string { return beside(key, "fenced") }

// Places returns the key of a semaphore's queue, where that of a lock at the same key would be the given one.
func Places(queue string) string { return beside(queue, "places") }

// Around returns the keys of the queue and of the fence counter of a lock whose key the user has chosen. If that is one that a name has
// under some prefix, they are too.
func Around(lock string) (queue, fence string) {
	if prefix, name, ok := strings.Cut(lock, "lock:"); ok && name != "" && CheckPrefix(prefix) == nil {
		_, queue = Turns(prefix, name)
		return queue, Fence(prefix, name)
	}
	return beside(lock, "queue"), beside(lock, "fence")
}

// Reserved reports whether key is the fence counter or the queue of some lock key.
// It undoes each form that Around produces, and checks the result with Around.
func Reserved(key string) bool {
	derives := func(lock string) bool {
		queue, fence := Around(lock)
		return lock != "" && (key == fence || key == queue || key == Places(queue))
	}
	if tag(key) == "" {
		return false
	}
	for _, rest := range []string{key, strings.TrimSuffix(key, ":places")} {
		for _, word := range []string{"fence", "queue"} {
			if lock, ok := strings.CutSuffix(rest, ":"+word); ok && derives(lock) {
				return true
			}
			// The word may also occur in the lock key. The cap keeps the cost linear.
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
					strings.TrimSuffix(before, ":"), strings.TrimSuffix(name, ":"), // beside
					Lock(before, after), Lock(before, name), tag(key), after, // Fence, Turns
				}, derives) {
					return true
				}
			}
		}
	}
	return false
}

// Counter returns the fence counter that belongs to a lock key and its queue key.
// Under a prefix, the two first differ where "lock:" and "queue:" begin.
func Counter(lock, queue string) string {
	n := 0
	for n < min(len(lock), len(queue)) && lock[n] == queue[n] {
		n++
	}
	if name, ok := strings.CutPrefix(lock[n:], "lock:"); ok && name != "" {
		if _, q := Turns(lock[:n], name); queue == q || queue == Places(q) {
			return Fence(lock[:n], name)
		}
	}
	return beside(lock, "fence")
}

// beside returns a key in the slot of the given one. It tells the given one; and, unless that has an opening brace without a tag, it
// begins with it, as access is often granted by prefix.
func beside(key, what string) string {
	switch {
	case tag(key) != "":
		return key + ":" + what
	case !strings.Contains(key, "{"):
		return key + ":" + what + ":{" + tagFor(key) + "}"
	default: // a brace that follows would complete a tag
		return what + ":{" + tagFor(key) + "}:" + key + ":"
	}
}

// tagFor returns a hash tag that hashes to the slot of key: it has no closing brace and is not empty.
func tagFor(key string) string {
	if t := tag(key); t != "" {
		return t
	}
	if key != "" && !strings.Contains(key, "}") {
		return key
	}
	return strconv.Itoa(numbers()[Slot(key)])
}

// numbers has, for each slot, the smallest number whose decimal digits hash to it: six digits at most. It takes some
// milliseconds to make, once, and only if it is needed.
var numbers = sync.OnceValue(func() *[Slots]int {
	var table [Slots]int
	for n, missing := 1, Slots-1; missing > 0; n++ { // "0" is right where the table says 0
		slot := Slot(strconv.Itoa(n))
		if table[slot] == 0 && slot != Slot("0") {
			table[slot] = n
			missing--
		}
	}
	return &table
})

// InSlot returns a key that hashes to slot.
func InSlot(slot int) string { return strconv.Itoa(numbers()[slot]) }
