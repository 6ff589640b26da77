package locktest

// This file matches the arguments of Take and Lose with the keys that Lockers use.

import (
	"testing"

	"github.com/lock/lock/internal/schema"
)

// target is a call of Take or Lose.
type target struct{ method, name string }

// keysOf returns the candidate keys for a string that is a name or a key.
func keysOf(name string) [2]string { return [2]string{name, schema.LockKey("", name)} }

// reportUnmatched logs the calls of Take and Lose that affected no Locker. They
// are not errors, because a test may check that a prefix keeps locks apart.
func (m *Memory) reportUnmatched(tb testing.TB) {
	tb.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for t := range m.targets {
		if keys := keysOf(t.name); !m.requested[keys[0]] && !m.requested[keys[1]] {
			tb.Logf("%s(%q) matched no lock that a Locker tried to acquire; "+
				"with lock.WithPrefix or lock.WithKey, pass the result of Locker.Key", t.method, t.name)
		}
	}
}
