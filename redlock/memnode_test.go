package redlock_test

import (
	"slices"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
)

// memNode is an in-memory model of a Redis node that runs the library's scripts. It can
// be paused, restarted with or without its data, and given a drifting clock.
type memNode struct {
	rate           float64                               // clock drift; 0.01 runs 1% fast
	expireEarly    func(ttl time.Duration) time.Duration // if set, how much too early keys expire
	blindWriteBack bool                                  // fence write-backs ignore the token

	mu               sync.Mutex // guards all below
	began            time.Time
	leases           map[string]memLease
	counters         map[string]int64
	subscribers      map[string]map[*func(string)]bool
	queues           map[string][]queueEntry
	grantSubscribers map[grantChannel]map[*func(driver.Grant)]bool
	down             bool
	paused           bool
	backlog          []func() // commands received while paused
	acquires         int      // acquires run so far
}

// queueEntry is an entry in a wait queue.
type queueEntry struct {
	token string
	ttl   time.Duration
	from  *link
}

// grantChannel identifies one process's subscription to the grants of a key.
type grantChannel struct {
	from *link
	key  string
}

type memLease struct {
	token string
	until time.Duration // by the node's clock
}

func newMemNode(rate float64) *memNode {
	m := &memNode{
		rate:             rate,
		began:            time.Now(),
		subscribers:      map[string]map[*func(string)]bool{},
		grantSubscribers: map[grantChannel]map[*func(driver.Grant)]bool{},
	}
	m.wipe()
	return m
}

// wipe deletes all data.
func (m *memNode) wipe() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leases, m.counters, m.queues = map[string]memLease{}, map[string]int64{}, map[string][]queueEntry{}
}

// crash drops pending commands and makes the node unreachable until start is called.
func (m *memNode) crash() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down, m.paused, m.backlog = true, false, nil
}

func (m *memNode) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down = false
}

// pause and resume model SIGSTOP and SIGCONT. Commands that arrive in between run on
// resume.
func (m *memNode) pause() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.paused = !m.down
}

func (m *memNode) resume() {
	m.mu.Lock()
	backlog := m.backlog
	m.paused, m.backlog = false, nil
	m.mu.Unlock()
	for _, f := range backlog {
		f()
	}
}

// arrive runs f on the node: at once, when the node resumes, or never if it is down.
func (m *memNode) arrive(f func()) {
	m.mu.Lock()
	if m.paused {
		m.backlog = append(m.backlog, f)
	}
	run := !m.paused && !m.down
	m.mu.Unlock()
	if run {
		f()
	}
}

func (m *memNode) isDown() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.down
}

// clock returns the node's own time.
func (m *memNode) clock() time.Duration {
	return time.Duration(float64(time.Since(m.began)) * (1 + m.rate))
}

func (m *memNode) holderLocked(key string) (memLease, bool) {
	l, ok := m.leases[key]
	return l, ok && m.clock() < l.until
}

// holder returns the token that holds a name.
func (m *memNode) holder(name string) (string, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l, ok := m.holderLocked("lock:" + name)
	return l.token, ok
}

// acquireCount returns how many acquires the node has run.
func (m *memNode) acquireCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.acquires
}

func (m *memNode) setLocked(key, token string, ttl time.Duration) {
	if m.expireEarly != nil {
		ttl -= m.expireEarly(ttl)
	}
	l := memLease{token, m.clock() + ttl}
	if old, ok := m.holderLocked(key); ok {
		l.until = max(l.until, old.until)
	}
	m.leases[key] = l
}

func (m *memNode) raiseLocked(counter string, mode driver.FenceMode, floor int64, by int) int64 {
	c := max(m.counters[counter], floor)
	if mode == driver.FenceClock {
		c = max(c, time.Now().UnixMicro()-1) // wall clocks agree despite the drift
	}
	m.counters[counter] = c + int64(by)
	return m.counters[counter]
}

// passLocked grants the key to the first waiter whose process is subscribed, and returns
// its token.
func (m *memNode) passLocked(key driver.Key, mine string) (token string) {
	for len(m.queues[key.Lock]) > 0 {
		next := m.queues[key.Lock][0]
		m.queues[key.Lock] = m.queues[key.Lock][1:]
		if next.token == mine {
			return mine
		}
		for notify := range m.grantSubscribers[grantChannel{next.from, key.Lock}] {
			m.counters[key.Fence]++
			delete(m.leases, key.Lock)
			m.setLocked(key.Lock, next.token, next.ttl)
			go (*notify)(driver.Grant{Token: next.token, Lasts: next.ttl, Fence: m.counters[key.Fence]})
			return next.token
		}
	}
	return ""
}

// leaveLocked removes a token from the wait queue and reports whether it was there.
func (m *memNode) leaveLocked(key driver.Key, token string) bool {
	before := len(m.queues[key.Lock])
	m.queues[key.Lock] = slices.DeleteFunc(m.queues[key.Lock], func(w queueEntry) bool { return w.token == token })
	return len(m.queues[key.Lock]) < before
}

// enqueue is acquire for a request that may join the wait queue.
func (m *memNode) enqueue(from *link, r driver.AcquireRequest) (reply driver.AcquireReply, err error) {
	m.mu.Lock()
	held, ok := m.holderLocked(r.Key.Lock)
	if ok && held.token == r.Token {
		m.mu.Unlock()
		return m.acquire(r)
	}
	known := slices.ContainsFunc(m.queues[r.Key.Lock], func(w queueEntry) bool { return w.token == r.Token })
	if r.Entry == "" && !known && (ok || len(m.queues[r.Key.Lock]) > 0) {
		entry := queueEntry{r.Token, min(r.TTL, 1600*time.Millisecond), from}
		m.queues[r.Key.Lock] = append(m.queues[r.Key.Lock], entry)
		known = true
	}
	if !ok {
		if next := m.passLocked(r.Key, r.Token); next == "" || next == r.Token {
			m.mu.Unlock()
			return m.acquire(r)
		}
		held, _ = m.holderLocked(r.Key.Lock)
	}
	defer m.mu.Unlock()
	reply.Remaining, reply.Holder = held.until-m.clock(), schema.TokenHash(held.token)
	if reply.EntryLost = !known; known {
		reply.Entry = r.Token
	}
	return reply, lock.ErrHeld
}

func (m *memNode) acquire(r driver.AcquireRequest) (reply driver.AcquireReply, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acquires++
	held, ok := m.holderLocked(r.Key.Lock)
	if ok && held.token != r.Token {
		if r.WantHolder || r.Resent || r.Fence != driver.FenceOff {
			reply.Remaining, reply.Holder = held.until-m.clock(), schema.TokenHash(held.token)
		}
		return reply, lock.ErrHeld
	}
	reply.AlreadyOurs = ok
	if r.Fence != driver.FenceOff {
		if reply.Fence = m.counters[r.Key.Fence]; !ok {
			reply.Fence = m.raiseLocked(r.Key.Fence, r.Fence, 0, r.Reserve+1)
		}
	}
	m.setLocked(r.Key.Lock, r.Token, r.TTL)
	return reply, nil
}

func (m *memNode) renew(r driver.RenewRequest) (reply driver.RenewReply, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.blindWriteBack && r.Floor > 0 && r.Grants == 0 {
		m.counters[r.Key.Fence] = r.Floor
		reply.Fence = r.Floor
		return reply, nil
	}
	if held, ok := m.holderLocked(r.Key.Lock); !ok || held.token != r.Token {
		return reply, lock.ErrLost
	}
	if r.Fence != driver.FenceOff && (r.Grants > 0 || r.Floor > 0) {
		reply.Fence = m.raiseLocked(r.Key.Fence, r.Fence, r.Floor, r.Grants)
	}
	reply.Listeners = len(m.subscribers[r.Key.Lock]) + len(m.queues[r.Key.Lock])
	m.setLocked(r.Key.Lock, r.Token, r.TTL)
	return reply, nil
}

func (m *memNode) release(r driver.ReleaseRequest) (reply driver.ReleaseReply, err error) {
	m.mu.Lock()
	held, ok := m.holderLocked(r.Key.Lock)
	if !ok || held.token != r.Token {
		defer m.mu.Unlock()
		if r.Entry != "" && m.leaveLocked(r.Key, r.Token) {
			return reply, nil
		}
		return reply, lock.ErrLost
	}
	if m.passLocked(r.Key, "") != "" {
		defer m.mu.Unlock()
		reply.Passed = true
		return reply, nil
	}
	delete(m.leases, r.Key.Lock)
	var subscribers []func(string)
	if !r.Quiet {
		for deliver := range m.subscribers[r.Key.Lock] {
			subscribers = append(subscribers, *deliver)
		}
	}
	m.mu.Unlock()
	for _, deliver := range subscribers {
		deliver(r.From)
	}
	reply.Listeners = len(subscribers)
	return reply, nil
}
