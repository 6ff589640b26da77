package locktest

// This file matches the arguments of Take and Lose with the keys that Lockers use.

import (
	"slices"
	"strings"
	"testing"

	"github.com/lock/lock/internal/schema"
)

// target is a call of Take or Lose.
type target struct{ method, name string }

// keysOf returns the candidate keys for a string that is a name or a key.
func keysOf(name string) [2]string { return [2]string{name, schema.LockKey("", name)} }

// matchesLocked reports whether a Locker has requested one of keysOf(name).
func (m *Memory) matchesLocked(name string) bool {
	keys := keysOf(name)
	return m.requested[keys[0]] || m.requested[keys[1]]
}

// prefixedLocked returns the keys of a name that Lockers have used only with a
// prefix, in sorted order.
func (m *Memory) prefixedLocked(name string) (keys []string) {
	if m.matchesLocked(name) {
		return nil
	}
	for key := range m.requested {
		if _, rest, ok := strings.Cut(key, "lock:"); ok && rest == name {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// reportUnmatched reports the calls of Take and Lose that affected no Locker.
// Take cannot guess the prefix as Lose does, because it usually comes before the
// first request, and a test may rely on its sparing other prefixes.
func (m *Memory) reportUnmatched(tb testing.TB) {
	tb.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for t := range m.targets {
		switch prefixed := m.prefixedLocked(t.name); {
		case m.matchesLocked(t.name):
		case len(prefixed) == 0:
			tb.Logf("%s(%q) matched no lock that a Locker tried to acquire; "+
				"with lock.WithPrefix or lock.WithKey, pass the result of Locker.Key", t.method, t.name)
		case t.method == "Take":
			tb.Errorf("Take(%q) had no effect, because the lock's key is %q; pass the result of Locker.Key",
				t.name, prefixed[0])
		}
	}
}
