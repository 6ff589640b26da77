package worker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
)

// claimRepeatedly takes claims until ctx ends, half of them with its own token. It keeps
// that token for as long as the documentation allows, so that delayed commands meet later
// claims.
func (w *worker) claimRepeatedly(ctx context.Context, rng *rand.Rand, d workload) {
	for own := w.newToken(); ctx.Err() == nil; {
		if rng.IntN(2) == 0 {
			w.claimOne(ctx, rng, d, "")
		} else if !w.claimOne(ctx, rng, d, own) {
			own = w.newToken()
		}
	}
}

// newToken returns a unique token of 36 bytes, which every store accepts.
func (w *worker) newToken() string { return fmt.Sprintf("worker-%09d-%019d", w.ID, w.tokens.Add(1)) }

// claimOne tries to claim a name, and holds it on success. It reports whether the token
// may be used again.
func (w *worker) claimOne(ctx context.Context, rng *rand.Rand, d workload, token string) (reusable bool) {
	name := d.names[rng.IntN(len(d.names))]
	w.awaitBurst(d)
	call := history.Event{
		Name: name, Called: history.Now(), TTL: d.ttl, Shared: d.shared, Try: rng.IntN(4) == 0,
		Claim: true, OwnToken: token != "",
	}
	var claim lock.Claim
	attempt := func() (err error) {
		locker, waiting, cancel := w.limitWait(ctx, rng, d, &call)
		defer cancel()
		take := locker.Claim
		if call.Try {
			take = locker.TryClaim
		}
		claim, err = take(waiting, name, token, d.ttl)
		return err
	}
	err := catchPanic(attempt)
	inDoubt := token != "" && err != nil && (errors.Is(err, lock.ErrUnknown) || !errors.Is(err, lock.ErrHeld))
	if inDoubt && rng.IntN(2) == 0 { // the documentation offers both: claim again, or release
		err = catchPanic(attempt)
	}
	if call.At = history.Now(); err != nil {
		w.refused(rng, call, err)
		return !inDoubt || releaseClaim(d.locker, name, token) == nil
	}
	call.Kind, call.Grant, call.Name = history.Acquired, int(w.grants.Add(1)), d.historyName(name, claim.Fence)
	call.Deadline, call.Fence = history.On(claim.Deadline), int64(claim.Fence)
	return w.holdClaim(ctx, rng, d, claim, call)
}

// holdClaim uses the register under the claim, and reports whether it released the claim
// without an error. Some long claims are left to expire.
func (w *worker) holdClaim(
	ctx context.Context, rng *rand.Rand, d workload, claim lock.Claim, acquired history.Event,
) (released bool) {
	w.rec.Add(acquired)
	record := func(e history.Event) {
		e.Grant, e.Name, e.At = acquired.Grant, acquired.Name, history.Now()
		w.rec.Add(e)
	}
	extend := func() error {
		inTime, cancel := context.WithDeadline(ctx, claim.Deadline)
		defer cancel()
		longer, err := d.locker.ExtendClaim(inTime, claim.Name, claim.Token, d.ttl)
		if err == nil {
			claim.Deadline = longer.Deadline
			record(history.Event{
				Kind: history.Extended, Deadline: history.On(longer.Deadline), Fence: int64(longer.Fence),
			})
		}
		return err
	}
	holdFor := d.holdTime(rng)
	w.useRegister(acquired, func() bool {
		if rng.IntN(4) == 0 {
			_ = catchPanic(extend) // after an error, the previous deadline stands
		}
		for idle := time.After(holdFor); time.Now().Before(claim.Deadline); {
			select {
			case <-time.After(d.ttl / 3):
				_ = catchPanic(extend)
				continue
			case <-idle:
			case <-ctx.Done():
			}
			break
		}
		return rng.IntN(4) == 0 || time.Now().Before(claim.Deadline) // some rely on the fence alone
	})
	if holdFor > d.ttl/2 && rng.IntN(4) == 0 {
		return false
	}
	record(history.Event{Kind: history.Release})
	err := releaseClaim(d.locker, claim.Name, claim.Token)
	if err != nil {
		record(history.Event{Kind: history.Released, Outcome: err.Error()})
		return false
	}
	record(history.Event{Kind: history.Released})
	return true
}

// releaseClaim returns the result of a first attempt to release a claim. It makes a second
// one if the claim may remain.
func releaseClaim(l *lock.Locker, name, token string) error {
	release := func() error { return l.ReleaseClaim(context.Background(), name, token) }
	err := catchPanic(release)
	if err != nil && !errors.Is(err, lock.ErrLost) {
		_ = catchPanic(release) // otherwise it expires
	}
	return err
}
