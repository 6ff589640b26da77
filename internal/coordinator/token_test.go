package coordinator

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
)

var epoch = time.Unix(1_800_000_000, 0)

func at(d time.Duration) lease.Instant { return lease.Instant{Time: epoch.Add(d)} }

// resultOf returns a typical result with the given outcome.
func resultOf(o outcome) *result {
	r := &result{outcome: o, sent: at(time.Second), received: at(time.Second).Time, unknown: o == outcomeInDoubt}
	if o == outcomeQueued {
		r.Entry = "entry"
	}
	return r
}

// tokenIn returns a typical token in the given state.
func tokenIn(s tokenState) token {
	if s == stateUnsent || s == stateUnqueued {
		return token{state: s, value: "value"}
	}
	return token{state: s, value: "value", entry: "entry", checked: at(0)}
}

func TestStepTable(t *testing.T) {
	const (
		replaced   = stateUnsent        // by a new token, without a rollback
		rolledBack = tokenState(1 << 7) // and replaced
		unqueued   = stateUnqueued
		queued     = stateQueued
		offered    = stateOffered
		granted    = stateGranted
	)
	table := [outcomeGranted + 1][stateGranted + 1]tokenState{
		// Columns:       unsent, unqueued, queued, offered, granted.
		outcomeRefused:   {unqueued, unqueued, queued, queued, queued},
		outcomeInDoubt:   {unqueued, unqueued, queued, queued, queued},
		outcomeHeld:      {unqueued, unqueued, queued, queued, queued},
		outcomeQueued:    {queued, queued, queued, queued, queued},
		outcomeEntryLost: {replaced, replaced, replaced, replaced, replaced},
		outcomeAbandoned: {replaced, replaced, rolledBack, rolledBack, rolledBack},
		outcomeSpent:     {replaced, replaced, replaced, replaced, replaced},
		outcomeOffered:   {offered, offered, offered, offered, offered},
		outcomeUnusable:  {granted, granted, granted, granted, granted},
		outcomeGranted:   {granted, granted, granted, granted, granted},
	}
	for o, row := range table {
		for from, want := range row {
			cell, before := fmt.Sprintf("outcome %d in state %d", o, from), tokenIn(tokenState(from))
			next, old := stepped(before, resultOf(outcome(o)))
			require.Equal(t, want == rolledBack, old.entry != "" || old.inDoubt.Sends > 0, cell)
			if want == replaced || want == rolledBack {
				require.Zero(t, next, cell)
				continue
			}
			require.Equal(t, want, next.state, cell)
			require.Equal(t, before.value, next.value, cell)
			if before.entry != "" {
				require.Equal(t, before.entry, next.entry, "%s: a token is queued once", cell)
			}
			inDoubt := outcome(o) == outcomeInDoubt || (outcome(o) == outcomeUnusable && before.entry == "")
			require.Equal(t, inDoubt, next.inDoubt.Sends == 1, cell)
		}
	}
}

func TestStepWithSendInDoubt(t *testing.T) {
	enqueue := resultOf(outcomeInDoubt)
	enqueue.Entry = "entry"
	inDoubt, _ := stepped(tokenIn(stateUnsent), enqueue)
	require.Equal(t, stateQueued, inDoubt.state, "the next try must not enqueue it again")

	for o, wantSends := range map[outcome]int{outcomeEntryLost: 1, outcomeAbandoned: 1, outcomeSpent: 0} {
		next, old := stepped(inDoubt, resultOf(o))
		require.Zero(t, next)
		require.Equal(t, wantSends, old.inDoubt.Sends, "outcome %d", o)
	}

	free, own, other := resultOf(outcomeGranted), resultOf(outcomeGranted), resultOf(outcomeGranted)
	own.AlreadyOurs, other.Token = true, "the store's"
	next, _ := stepped(inDoubt, free)
	require.Equal(t, 1, next.inDoubt.Sends, "it may still arrive")
	next, _ = stepped(inDoubt, own)
	require.Equal(t, 1, next.inDoubt.Sends, "a release may have granted the lock instead")
	unqueued := inDoubt
	unqueued.entry = ""
	next, _ = stepped(unqueued, own)
	require.Zero(t, next.inDoubt.Sends, "it took the lock")
	next, _ = stepped(inDoubt, other)
	require.Equal(t, "the store's", next.value)
	require.Zero(t, next.inDoubt.Sends)
	require.Empty(t, next.entry)
}

func TestTrustsOffer(t *testing.T) {
	const s, ttl = time.Second, 10 * time.Second
	for name, c := range map[string]struct {
		checks     []time.Duration
		lasts, now time.Duration
		want       bool
	}{
		"whole TTL":         {[]time.Duration{0, s}, ttl, s, true},
		"short":             {[]time.Duration{0, s}, ttl - time.Millisecond, s, false},
		"not final":         {[]time.Duration{0, s}, 0, s, false},
		"never seen queued": {nil, ttl, s, false},
		"a quarter left":    {[]time.Duration{0}, ttl, ttl * 3 / 4, false},
		"after a long gap":  {[]time.Duration{0, ttl, ttl + s}, ttl, ttl + s, false},
		"after many checks": {[]time.Duration{0, 6 * s, 12 * s}, ttl, 12 * s, true},
	} {
		var tok token
		for _, sent := range c.checks {
			r := resultOf(outcomeQueued)
			r.sent, r.received = at(sent), at(sent).Time
			tok, _ = stepped(tok, r)
		}
		tok, _ = stepped(tok, &result{outcome: outcomeOffered, offer: driver.Grant{Lasts: c.lasts}})
		require.Equal(t, c.want, tok.trustsOffer(&lease.Terms{TTL: ttl}, at(c.now).Time), name)
	}
}

func TestDecodeOutcome(t *testing.T) {
	type reply = driver.AcquireReply
	refusal, longAgo := errors.New("LOADING"), time.Now().Add(-time.Hour)
	for _, c := range []struct {
		entry string // in the request
		reply reply
		err   error
		want  outcome
	}{
		{"", reply{}, nil, outcomeGranted},
		{"", reply{Sent: longAgo}, nil, outcomeUnusable},
		{"", reply{}, refusal, outcomeRefused},
		{"e", reply{Entry: "e"}, driver.ErrNotReplicated, outcomeRefused},
		{"e", reply{Entry: "e"}, driver.ErrUnknown, outcomeInDoubt},
		{"", reply{}, driver.ErrDone, outcomeHeld},
		{"", reply{Entry: "e"}, driver.ErrHeld, outcomeQueued},
		{"e", reply{EntryLost: true}, driver.ErrHeld, outcomeEntryLost},
		{"e", reply{Entry: "e", EntryLost: true}, refusal, outcomeAbandoned},
		{"", reply{EntryLost: true}, driver.ErrUnknown, outcomeAbandoned},
		{"e", reply{TokenSpent: true}, driver.ErrHeld, outcomeSpent},
		{"", reply{TokenSpent: true}, driver.ErrUnknown, outcomeSpent},
	} {
		req := &driver.AcquireRequest{TTL: time.Hour, Entry: c.entry}
		r := decode(t.Context(), &Request{}, req, lease.Now(), &c.reply, c.err)
		require.Equal(t, c.want, r.outcome, "%+v", c)
		require.Equal(t, c.want == outcomeGranted, r.err == nil, "%+v", c)
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r := decode(ended, &Request{}, &driver.AcquireRequest{TTL: time.Hour}, lease.Now(), &reply{}, nil)
	require.Equal(t, outcomeUnusable, r.outcome)
	require.ErrorIs(t, r.err, context.Canceled)
}

// stepped returns a copy of t after a step, and the token to roll back.
func stepped(t token, r *result) (next, rollBack token) {
	rollBack = t.step(r)
	return t, rollBack
}
