package locktest

import "time"

// releaseWait is how long holders have to release their locks after a test has ended.
const releaseWait = time.Second

// A leakWatch follows the locks that were held when a test ended. Only a release clears
// one, so a leaked lock is reported even if it expires during the wait.
type leakWatch struct {
	memory   *Memory
	tokens   map[string]string // by key; guarded by memory.mu
	released chan struct{}     // closed when tokens is empty
}

// watchLeaks starts to follow the locks that are held now.
func (m *Memory) watchLeaks() *leakWatch {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaks = &leakWatch{memory: m, tokens: m.heldLocked(false), released: make(chan struct{})}
	if len(m.leaks.tokens) == 0 {
		close(m.leaks.released)
	}
	return m.leaks
}

// resumedLocked follows a lock to the token of its new holder.
func (w *leakWatch) resumedLocked(key, from, to string) {
	if w.tokens[key] == from {
		w.tokens[key] = to
	}
}

// releasedLocked records a release.
func (w *leakWatch) releasedLocked(key, token string) {
	if held, ok := w.tokens[key]; !ok || held != token {
		return
	}
	delete(w.tokens, key)
	if len(w.tokens) == 0 {
		close(w.released)
	}
}

// wait waits up to releaseWait for the releases, and returns the locks that had none.
func (w *leakWatch) wait() (names []string) {
	select {
	case <-w.released:
	case <-time.After(releaseWait):
	}
	w.memory.mu.Lock()
	defer w.memory.mu.Unlock()
	return namesOf(w.tokens)
}
