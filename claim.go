package lock

import (
	"cmp"
	"context"
	"time"

	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/schema"
)

// A Claim is a lock with a fixed TTL. Any process that knows the claim's token
// can extend or release it. The library does not renew a claim, and does not
// notify the holder if the claim expires or is lost, so the work must end by
// Deadline. If the holder crashes, the name stays locked for the whole TTL.
// A claim and [Locker.Do] on the same name exclude each other.
//
// Prefer [Locker.Do], unless the lock is meant to expire at a fixed time, or a
// different request or process has to release it.
//
// A token of your own has up to 256 bytes. It must not be "-", and must not contain a space,
// a control character, ":broken", ":done" or ":kept". For a semaphore, it must be exactly 36
// bytes long, and Redlock accepts none. In those two cases, the error matches [errors.ErrUnsupported].
type Claim struct {
	Name     string
	Token    string    // anyone who has it can release the claim
	Deadline time.Time // the claim lasts at least until then: the TTL, less 1% and 2 ms for clock drift
	Fence    Fence     // zero without fencing
}

// Claim waits like [Locker.Acquire], and then locks name for ttl under token. Pass an
// empty token to get a random one. The errors are those of Acquire.
//
// All callers with the same token count as one holder: if the token already holds name,
// Claim succeeds with the same fence, and acts like [Locker.ExtendClaim]. So if a second
// caller must be refused, give it a different token. Do not claim with a token while
// [Locker.ReleaseClaim] is running for it, or after that call has failed with
// [ErrUnknown]. During the pause after a restart of Redis, use ExtendClaim, because Claim waits.
//
// If Claim fails with ErrUnknown, a token of your own may hold name for ttl, so call
// Claim again, or ReleaseClaim. Test for ErrUnknown first, because the error can also
// match [ErrHeld] or [ErrNotReplicated].
//
// ttl must be between 10 ms and ten years. With [WithGracePeriod], it must not exceed the
// period, and the claim cannot be extended during one. The [manual] says how to avoid both limits.
//
// A claim of over a minute takes two round trips. It is acquired for the Locker's TTL and
// then extended, so that a delayed acquire blocks name only for that TTL.
//
// The error matches [errors.ErrUnsupported] if the Locker has [WithMinHold]. [Claim] has
// the rules for a token.
//
// [manual]: https://github.com/lock/lock/blob/main/docs/replication.md#the-strict-locker
func (l *Locker) Claim(ctx context.Context, name, token string, ttl time.Duration) (Claim, error) {
	return l.claim(ctx, name, token, ttl, false)
}

// TryClaim is like [Locker.Claim] but does not wait: if another token holds the
// lock, the error matches [ErrHeld].
func (l *Locker) TryClaim(ctx context.Context, name, token string, ttl time.Duration) (Claim, error) {
	return l.claim(ctx, name, token, ttl, true)
}

// ExtendClaim makes the claim last for at least ttl from now. ttl has the same
// limits as in [Locker.Claim]. ExtendClaim never shortens a claim, and never
// acquires the lock again: if token does not hold name, the error matches
// [ErrLost].
//
// ExtendClaim retries as [Lock.Extend] does. After any error other than
// ErrLost, such as [ErrUnknown] or [ErrGracePeriod], the claim's previous
// deadline still applies.
//
// The returned Fence is the claim's own. On Redlock it is a new, higher fence,
// and after a [Locker.RaiseFence] it is the raised value. Do not use the Fence
// if the claim was made without fencing, for example by another library,
// because it may then be the fence of an earlier holder. In SQL, keep using the
// fence that the database first accepted.
//
// Some rare cases:
//
//   - If ttl is not longer than a round trip to Redis, the reply comes too late
//     to be useful, and the error matches ErrUnknown.
//   - If the key has no expiry, as another library's key may not, ExtendClaim
//     makes it expire after ttl.
//   - On Redlock, ExtendClaim does not restore the key on nodes that have lost
//     it.
func (l *Locker) ExtendClaim(ctx context.Context, name, token string, ttl time.Duration) (Claim, error) {
	l.core.watchdog.Busy.Add(1)
	defer l.core.watchdog.Busy.Add(-1)
	c, err := l.newClaimer(context.Background(), name, token, ttl)
	if err = cmp.Or(err, schema.CheckToken(token), errwrap.Context(ctx)); err != nil {
		return Claim{}, opError("extend", name, err)
	}
	var claim Claim
	c.end = time.Now()
	err = coordinator.Retry(ctx, func(int) (err error) {
		claim, err = c.extend(ctx)
		return err
	})
	return claim, opError("extend", name, err)
}

// ReleaseClaim frees name, and grants the lock to the next waiter. If token does not hold
// name, the error matches [ErrLost]. It matches [ErrUnknown] if any delete got no reply,
// even if a retry then freed the lock.
//
// Do not claim name with token again while this call is running, even if it has been
// cancelled, or once it has returned ErrUnknown. Its delete could end the new claim. If a
// new claim can overlap with a release, as when a customer hangs up and books again, give
// each booking a token of its own.
//
// If ctx has already ended, or is cancelled during the call, ReleaseClaim still tries for
// about a second in all. Unlike [Lock.Release], it does not keep retrying after it has
// returned. So after any error but ErrLost, name may stay locked until the claim expires.
// It is safe to call ReleaseClaim again, and that call returns ErrLost if the first one
// freed the lock.
func (l *Locker) ReleaseClaim(ctx context.Context, name, token string) error {
	l.core.watchdog.Busy.Add(1)
	defer l.core.watchdog.Busy.Add(-1)
	c, err := l.newClaimer(context.Background(), name, token, l.opts.ttl)
	if err = cmp.Or(err, schema.CheckToken(token)); err != nil {
		return opError("release", name, err)
	}
	return opError("release", name, releaseDespiteCancel(ctx, c.release))
}
