package redlock

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/driver"
)

// request is what nodes are asked, whatever it is about: votes are counted in the same way. Each question uses the fields that it
// needs; package driver says what they mean.
type request struct {
	key        driver.Key
	token      string
	owner      string
	ttl        time.Duration
	limit      time.Duration // how long a node has for the command
	unanswered int

	fence      driver.FenceMode
	fences     int   // how many to reserve for later grants
	floor      int64 // the counter is raised to at least this
	wantHolder bool
	resent     bool
	line       set    // the node that has the token already, as it stood in line there
	place      string // where it stands in line

	held func() bool

	keep    time.Duration
	minHold bool
	from    string
	quiet   bool
}

// report is what a node says, or a quorum.
type report struct {
	fence       int64
	alreadyOurs bool
	remaining   time.Duration
	holder      string
	owner       string // of the holder
	since       time.Time
	listeners   int
	passed      bool
	ajar        time.Duration
	entered     driver.AcquireReply // of one who gets in line
	mute        error
	partial     error // what nodes failed at beside a success
}

// op is a question to nodes.
type op struct {
	call func(driver.Store, context.Context, request) (report, error)
	// after, if any, sees each answer, also those that nobody waits for any more.
	after func(v *vote, i int, reply report, err error)
}

// The questions.
var (
	taking    = &op{acquire, func(v *vote, i int, _ report, err error) { v.q.took(&v.req, i, err) }}
	entering  = &op{enter, (*vote).entered}
	renewing  = &op{renew, nil}
	giving    = &op{release, func(v *vote, i int, _ report, err error) { v.gave(i, err) }}     // back, after a failed vote
	releasing = &op{release, func(v *vote, i int, _ report, err error) { v.released(i, err) }} // what was held
	raising   = &op{raise, nil}
)

func acquire(s driver.Store, ctx context.Context, r request) (report, error) {
	a, err := s.Acquire(ctx, driver.AcquireRequest{
		Key: r.key, Token: r.token, TTL: r.ttl, Fence: r.fence, Reserve: r.fences, Owner: r.owner,
		WantHolder: r.wantHolder, Resent: r.resent, Limit: r.limit, Unanswered: r.unanswered,
	})
	return report{fence: a.Fence, alreadyOurs: a.AlreadyOurs, remaining: a.Remaining, holder: a.Holder, owner: a.Owner, since: a.Since}, err
}

func enter(s driver.Store, ctx context.Context, r request) (report, error) {
	a, err := s.Acquire(ctx, driver.AcquireRequest{
		Key: r.key, Token: r.token, TTL: r.ttl, Fence: r.fence, Reserve: r.fences, Owner: r.owner, Wait: true, Place: r.place,
		WantHolder: true, Resent: r.resent, Limit: r.limit, Unanswered: r.unanswered,
	})
	return report{entered: a}, err
}

// renewal is the request that a node gets to renew the lease.
func (r *request) renewal() driver.RenewRequest {
	return driver.RenewRequest{
		Key: r.key, Token: r.token, Owner: r.owner, TTL: r.ttl, Held: r.held, Unanswered: r.unanswered, Grants: r.fences, Fence: r.fence, Floor: r.floor,
	}
}

func renew(s driver.Store, ctx context.Context, r request) (a report, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	s.Renew(ctx, []driver.RenewRequest{r.renewal()}, func(_ int, reply driver.RenewReply, e error) {
		a, err = report{fence: reply.Fence, listeners: reply.Listeners}, e
	})
	return a, err
}

func release(s driver.Store, ctx context.Context, r request) (report, error) {
	a, err := s.Release(ctx, driver.ReleaseRequest{
		Key: r.key, Token: r.token, TTL: r.ttl, Keep: r.keep, MinHold: r.minHold,
		From: r.from, Quiet: r.quiet, Place: r.place, Limit: r.limit, Unanswered: r.unanswered,
	})
	return report{passed: a.Passed, ajar: a.Ajar, listeners: a.Listeners, mute: a.Mute}, err
}

func raise(s driver.Store, ctx context.Context, r request) (report, error) {
	raiser, ok := s.(driver.FenceRaiser)
	if !ok {
		return report{}, driver.Permanent(errors.ErrUnsupported)
	}
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	return report{}, raiser.RaiseFence(ctx, driver.RaiseRequest{Key: r.key, TTL: r.ttl, AtLeast: r.floor, Unanswered: r.unanswered})
}
