package redlock

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// token is what is under way for a token at nodes where it may appear yet. As long as that is so, a release there is not
// the end: what comes after it has to be released again.
type token struct {
	underWay [maxNodes]uint8   // calls that may set the key
	doubts   map[int]time.Time // when what comes of such a call without an answer ends, by node
	ended    *vote             // the release; nil before that
	waits    set               // nodes where it has to wait for such calls
}

func (q *quorum) tokenLocked(name string) *token {
	t := q.tokens[name]
	if t == nil {
		t = &token{}
		q.tokens[name] = t
	}
	return t
}

// dropLocked forgets the token if nothing more can come of it.
func (q *quorum) dropLocked(name string, t *token) {
	if t.underWay == [maxNodes]uint8{} && (len(t.doubts) == 0 || t.ended != nil) && q.tokens[name] == t {
		delete(q.tokens, name)
	}
}

// expect accounts for calls to come that may set the key.
func (q *quorum) expect(name string, nodes set) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := q.tokenLocked(name)
	for i := range q.nodes {
		if nodes.has(i) {
			t.underWay[i]++
		}
	}
}

// took accounts for the end of such a call. If the release waits for it, it goes on there.
func (q *quorum) took(r *request, i int, err error) {
	unknown := errors.Is(err, driver.ErrUnknown)
	until := time.Now().Add(r.ttl)
	q.mu.Lock()
	t := q.tokens[r.token]
	t.underWay[i]--
	if unknown {
		q.doubtLocked(r.token, t, i, until)
	}
	var ended *vote
	if t.waits.has(i) && t.underWay[i] == 0 {
		t.waits.remove(i)
		ended = t.ended
	}
	q.dropLocked(r.token, t)
	q.mu.Unlock()
	if ended == nil {
		return
	}
	if unknown {
		ended.doubt(i, until)
	}
	ended.call(i)
}

// doubtLocked remembers a call without an answer, for as long as something may come of it.
func (q *quorum) doubtLocked(name string, t *token, i int, until time.Time) {
	if t.doubts == nil {
		t.doubts = map[int]time.Time{}
	}
	t.doubts[i] = until
	time.AfterFunc(time.Until(until), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if t.doubts[i] == until {
			delete(t.doubts, i)
			q.dropLocked(name, t)
		}
	})
}

// install gives the token back to a node that has lost it, in the background: unless another has the key there by now,
// or the lease is given up. It checks that with q.mu locked, as release does, so a release
// can't miss the call that begins here.
func (q *quorum) install(r request, i int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if r.held != nil && !r.held() {
		return
	}
	t := q.tokenLocked(r.token)
	if t.ended != nil || t.underWay[i] > 0 {
		q.dropLocked(r.token, t)
		return
	}
	t.underWay[i]++
	q.countLocked(1)
	go func() {
		defer q.count(-1)
		r.wantHolder, r.fence, r.fences, r.limit = true, driver.FenceOff, 0, patience(r.ttl)
		n, err := q.nodes[i], errBusy
		defer func() { q.took(&r, i, err) }() // also if a hook ends the goroutine
		if n.enter() {
			err = driver.ErrUnknown
			defer func() { n.leave(err) }()
			_, err = acquire(n.Store, transport.RenewalContext, r)
		}
	}()
}

// release ends the token at nodes. Where it may be about to appear this waits for that; where it may appear later, the
// node is released again and again. It takes need of them to agree. The op o is giving or releasing.
func (q *quorum) release(ctx context.Context, o *op, r request, nodes set, need int) *vote {
	v := q.open(ctx, o, r, nodes)
	v.need = need
	q.mu.Lock()
	var waits set
	if t := q.tokens[r.token]; t != nil && t.ended == nil {
		for i := range q.nodes {
			if nodes.has(i) && t.underWay[i] > 0 {
				waits.add(i)
			}
		}
		t.ended, t.waits, v.doubts = v, waits, t.doubts
		t.doubts = nil
		q.dropLocked(r.token, t)
	}
	q.mu.Unlock()
	v.start(nodes &^ waits)
	return v
}

// doubt tells a release that the key may yet come to a node.
func (v *vote) doubt(i int, until time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.doubts == nil {
		v.doubts = map[int]time.Time{}
	}
	v.doubts[i] = until
}

// reopen prepares for the next release of a token, after one that no node has done: the next has to know, too, where the key
// may come yet.
func (q *quorum) reopen(v *vote) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, until := range v.doubts {
		q.doubtLocked(v.req.token, q.tokenLocked(v.req.token), i, until)
	}
}

// released is gave, but it leaves a node whose refusal was counted to Release, which knows the outcome.
func (v *vote) released(i int, err error) {
	v.mu.Lock()
	counted := v.refused.has(i)
	v.mu.Unlock()
	if !counted {
		v.gave(i, err)
	}
}

// gave sees to it that a node is released again if it has failed, or if the key may come yet.
func (v *vote) gave(i int, err error) {
	v.mu.Lock()
	doubt, mayCome := v.doubts[i]
	v.mu.Unlock()
	if !mayCome && over(err) {
		v.q.gone(v.req.key, v.req.token, i)
		return
	}
	until := time.Now().Add(v.req.ttl)
	if doubt.After(until) {
		until = doubt
	}
	v.q.clear(i, v.req, until, mayCome)
}

// give remembers that nodes may have a token until it is seen to be gone there: to later votes that is not another's.
func (q *quorum) give(key driver.Key, token string, nodes set) {
	q.mu.Lock()
	defer q.mu.Unlock()
	hashes := q.given[key.Lock]
	if hashes == nil {
		hashes = map[string]set{}
		q.given[key.Lock] = hashes
	}
	hashes[schema.TokenHash(token)] = nodes
}

// gone accounts for a node that has a token no more.
func (q *quorum) gone(key driver.Key, token string, i int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	hashes := q.given[key.Lock]
	if hashes == nil {
		return
	}
	h := schema.TokenHash(token)
	if nodes := hashes[h]; nodes&^(1<<i) != 0 {
		hashes[h] = nodes &^ (1 << i)
		return
	}
	if delete(hashes, h); len(hashes) == 0 {
		delete(q.given, key.Lock)
	}
}

// givenBack returns the hashes of tokens that nodes may still have.
func (q *quorum) givenBack(key driver.Key) []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	hashes := q.given[key.Lock]
	if hashes == nil {
		return nil // as it almost always is
	}
	return slices.Collect(maps.Keys(hashes))
}
