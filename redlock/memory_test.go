package redlock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
)

// memory is a node in memory, in virtual time: it does what the scripts do, and it can be stopped, started with and
// without its data, and have a clock that gains or loses.
type memory struct {
	rate  float64                               // of its clock
	eaten func(ttl time.Duration) time.Duration // how much earlier than asked keys end; nil: not
	blind bool                                  // it writes fences back whoever holds the key

	mu       sync.Mutex // guards all below
	began    time.Time
	leases   map[string]memoryLease
	counters map[string]int64
	ears     map[string]map[*func(string)]bool
	lines    map[string][]waiter
	attend   map[attention]map[*func(driver.Grant)]bool
	down     bool
	stopped  bool
	queue    []func() // what has come while it was stopped
	takes    int      // how often it was asked for a lock
}

// waiter stands in line.
type waiter struct {
	token string
	lasts time.Duration
	from  *link
}

// attention is what a process attends to.
type attention struct {
	from *link
	key  string
}

type memoryLease struct {
	token string
	until time.Duration // by the node's clock
}

func newMemory(rate float64) *memory {
	m := &memory{rate: rate, began: time.Now(), ears: map[string]map[*func(string)]bool{}, attend: map[attention]map[*func(driver.Grant)]bool{}}
	m.wipe()
	return m
}

// wipe loses all data.
func (m *memory) wipe() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leases, m.counters, m.lines = map[string]memoryLease{}, map[string]int64{}, map[string][]waiter{}
}

// crash ends what is under way; until start nobody can reach the node.
func (m *memory) crash() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down, m.stopped, m.queue = true, false, nil
}

func (m *memory) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down = false
}

// stop and goOn are SIGSTOP and SIGCONT: what comes in between is done then.
func (m *memory) stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopped = !m.down
}

func (m *memory) goOn() {
	m.mu.Lock()
	queue := m.queue
	m.stopped, m.queue = false, nil
	m.mu.Unlock()
	for _, f := range queue {
		f()
	}
}

// arrive does f at the node: now, when it goes on, or never.
func (m *memory) arrive(f func()) {
	m.mu.Lock()
	if m.stopped {
		m.queue = append(m.queue, f)
	}
	run := !m.stopped && !m.down
	m.mu.Unlock()
	if run {
		f()
	}
}

func (m *memory) refuses() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.down
}

// clock is the node's own.
func (m *memory) clock() time.Duration {
	return time.Duration(float64(time.Since(m.began)) * (1 + m.rate))
}

func (m *memory) holderLocked(key string) (memoryLease, bool) {
	l, ok := m.leases[key]
	return l, ok && m.clock() < l.until
}

// holder returns the token of a name.
func (m *memory) holder(name string) (string, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l, ok := m.holderLocked("lock:" + name)
	return l.token, ok
}

func (m *memory) setLocked(key, token string, ttl time.Duration) {
	if m.eaten != nil {
		ttl -= m.eaten(ttl)
	}
	l := memoryLease{token, m.clock() + ttl}
	if old, ok := m.holderLocked(key); ok {
		l.until = max(l.until, old.until)
	}
	m.leases[key] = l
}

func (m *memory) raiseLocked(counter string, mode driver.FenceMode, floor int64, by int) int64 {
	c := max(m.counters[counter], floor)
	if mode == driver.FenceClock {
		c = max(c, time.Now().UnixMicro()-1) // clocks that agree, although they are not equally fast
	}
	m.counters[counter] = c + int64(by)
	return m.counters[counter]
}

// passLocked gives the key to the next in line whose process attends, and returns the token.
func (m *memory) passLocked(key driver.Key, mine string) (token string) {
	for len(m.lines[key.Lock]) > 0 {
		next := m.lines[key.Lock][0]
		m.lines[key.Lock] = m.lines[key.Lock][1:]
		if next.token == mine {
			return mine
		}
		for told := range m.attend[attention{next.from, key.Lock}] {
			m.counters[key.Fence]++
			delete(m.leases, key.Lock)
			m.setLocked(key.Lock, next.token, next.lasts)
			go (*told)(driver.Grant{Token: next.token, Lasts: next.lasts, Fence: m.counters[key.Fence]})
			return next.token
		}
	}
	return ""
}

// leaveLocked takes a token out of the line, and tells whether it was there.
func (m *memory) leaveLocked(key driver.Key, token string) bool {
	before := len(m.lines[key.Lock])
	m.lines[key.Lock] = slices.DeleteFunc(m.lines[key.Lock], func(w waiter) bool { return w.token == token })
	return len(m.lines[key.Lock]) < before
}

// enter is acquire for one who gets in line.
func (m *memory) enter(from *link, r driver.AcquireRequest) (reply driver.AcquireReply, err error) {
	m.mu.Lock()
	held, ok := m.holderLocked(r.Key.Lock)
	if ok && held.token == r.Token {
		m.mu.Unlock()
		return m.acquire(r)
	}
	known := slices.ContainsFunc(m.lines[r.Key.Lock], func(w waiter) bool { return w.token == r.Token })
	if r.Place == "" && !known && (ok || len(m.lines[r.Key.Lock]) > 0) {
		m.lines[r.Key.Lock] = append(m.lines[r.Key.Lock], waiter{r.Token, min(r.TTL, 1600*time.Millisecond), from})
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
	if reply.PlaceLost = !known; known {
		reply.Place = r.Token
	}
	return reply, lock.ErrHeld
}

func (m *memory) acquire(r driver.AcquireRequest) (reply driver.AcquireReply, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.takes++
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

func (m *memory) renew(r driver.RenewRequest) (reply driver.RenewReply, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.blind && r.Floor > 0 && r.Grants == 0 {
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
	reply.Listeners = len(m.ears[r.Key.Lock]) + len(m.lines[r.Key.Lock])
	m.setLocked(r.Key.Lock, r.Token, r.TTL)
	return reply, nil
}

func (m *memory) release(r driver.ReleaseRequest) (reply driver.ReleaseReply, err error) {
	m.mu.Lock()
	held, ok := m.holderLocked(r.Key.Lock)
	if !ok || held.token != r.Token {
		defer m.mu.Unlock()
		if r.Place != "" && m.leaveLocked(r.Key, r.Token) {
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
	var ears []func(string)
	if !r.Quiet {
		for ear := range m.ears[r.Key.Lock] {
			ears = append(ears, *ear)
		}
	}
	m.mu.Unlock()
	for _, ear := range ears {
		ear(r.From)
	}
	reply.Listeners = len(ears)
	return reply, nil
}

// link is the way of one process to a node: a Store whose messages take their time, and get lost.
type link struct {
	*memory
	mu    sync.Mutex // guards all below
	rnd   *rand.Rand
	least time.Duration // each message takes that
	slow  time.Duration // and up to that in addition
	lose  float64       // and is lost with this probability

	refusal error         // of all that is asked
	renewal time.Duration // how long the request of a renewal takes in addition
	taking  time.Duration // how long the request of an acquire takes in addition
	giving  time.Duration // how long the request of a release takes in addition
	instead error         // what is said of an acquire, whatever the node said
	plain   bool          // there is no line of waiters
	twice   bool          // an acquire is sent twice, and the second answer counts
	busy    int           // calls under way
	most    int           // the most there were
}

var _ driver.Queuer = (*link)(nil)

func (l *link) set(slow time.Duration, lose float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slow, l.lose = slow, lose
}

// message returns how long the next message takes, or that it gets lost.
func (l *link) message() (takes time.Duration, lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.least + time.Duration(l.rnd.Int64N(int64(l.slow)+1)), l.rnd.Float64() < l.lose
}

var errRefused = errors.New("connection refused")

func (l *link) enter(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busy += n
	l.most = max(l.most, l.busy)
}

// do sends f to the node and waits for what it says, for as long as limit and ctx let it.
func do[Reply any](ctx context.Context, l *link, limit, extra time.Duration, f func() (Reply, error)) (none Reply, err error) {
	if ctx.Err() != nil {
		return none, ctx.Err()
	}
	l.mu.Lock()
	refusal := l.refusal
	l.mu.Unlock()
	if refusal != nil {
		return none, refusal
	}
	if l.refuses() {
		return none, errRefused
	}
	l.enter(1)
	defer l.enter(-1)
	type answer struct {
		reply Reply
		err   error
	}
	answers := make(chan answer, 1)
	after := func(extra time.Duration, then func()) {
		if takes, lost := l.message(); !lost {
			time.AfterFunc(takes+extra, then)
		}
	}
	after(extra, func() {
		l.arrive(func() {
			reply, err := f()
			after(0, func() { answers <- answer{reply, err} })
		})
	})
	if limit == 0 {
		limit = time.Second
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case a := <-answers:
		return a.reply, a.err
	case <-timer.C:
	case <-ctx.Done():
	}
	return none, fmt.Errorf("%w: no answer", lock.ErrUnknown)
}

func (l *link) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	l.mu.Lock()
	taking, instead, twice := l.taking, l.instead, l.twice
	l.mu.Unlock()
	reply, err := do(ctx, l, r.Limit, taking, func() (driver.AcquireReply, error) {
		take := l.acquire
		if r.Wait {
			take = func(r driver.AcquireRequest) (driver.AcquireReply, error) { return l.memory.enter(l, r) }
		}
		if twice {
			_, _ = take(r)
		}
		return take(r)
	})
	if instead != nil {
		return driver.AcquireReply{}, instead
	}
	return reply, err
}

func (l *link) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	l.mu.Lock()
	giving := l.giving
	l.mu.Unlock()
	return do(ctx, l, r.Limit, giving, func() (driver.ReleaseReply, error) { return l.release(r) })
}

func (l *link) Renew(ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	for i, r := range rs {
		reply, err := do(ctx, l, time.Hour, l.renewal, func() (driver.RenewReply, error) { return l.renew(r) })
		done(i, reply, err)
	}
}

// Listen hears what the node tells, late or never.
func (l *link) Listen(ctx context.Context, key driver.Key, wake func(from string)) (func(), error) {
	ear := func(from string) {
		if takes, lost := l.message(); !lost {
			time.AfterFunc(takes, func() { wake(from) })
		}
	}
	_, err := do(ctx, l, 0, 0, func() (bool, error) {
		l.memory.mu.Lock()
		defer l.memory.mu.Unlock()
		if l.ears[key.Lock] == nil {
			l.ears[key.Lock] = map[*func(string)]bool{}
		}
		l.ears[key.Lock][&ear] = true
		return true, nil
	})
	stop := func() {
		l.memory.mu.Lock()
		defer l.memory.mu.Unlock()
		delete(l.ears[key.Lock], &ear)
	}
	if err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

// Attend hears of grants, late or never.
func (l *link) Attend(ctx context.Context, key driver.Key, ready bool, told func(driver.Grant)) (func(), error) {
	switch {
	case l.plain:
		return nil, errors.ErrUnsupported
	case ready:
		return nil, errRefused
	}
	ear := func(g driver.Grant) {
		if takes, lost := l.message(); !lost {
			time.AfterFunc(takes, func() { told(g) })
		}
	}
	at := attention{l, key.Lock}
	stop := func() {
		l.memory.mu.Lock()
		defer l.memory.mu.Unlock()
		if delete(l.attend[at], &ear); len(l.attend[at]) == 0 {
			delete(l.attend, at)
		}
	}
	_, err := do(ctx, l, 0, 0, func() (bool, error) {
		l.memory.mu.Lock()
		defer l.memory.mu.Unlock()
		if l.attend[at] == nil {
			l.attend[at] = map[*func(driver.Grant)]bool{}
		}
		l.attend[at][&ear] = true
		return true, nil
	})
	if err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

func (l *link) Wait(context.Context) error { return nil }

func (l *link) tune(f func(l *link)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l)
}
