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
type Claim struct {
	Name     string
	Token    string    // anyone who has it can release the claim
	Deadline time.Time // the claim lasts at least until then: the TTL, less 1% and 2 ms for clock drift
	Fence    Fence     // zero without fencing
}

// Claim waits like [Locker.Acquire], and then locks name for ttl under the
// given token. Pass an empty token to get a random one. All callers that use
// the same token count as one holder: if the token already holds name, Claim
// succeeds with the same fence, and never shortens the TTL.
//
// Choose the token yourself if you must store it before the call, or if another
// process may repeat the call. If a second caller must be refused, give each
// caller a different token. Do not claim with a token while [Locker.ReleaseClaim] is
// still running for it, or after that call has failed with [ErrUnknown].
//
// ttl must be between 10 ms and ten years, and no longer than the grace period
// if there is one. For a longer claim, use a variant with WithGracePeriod(0) and
// WithMajority(0), whose claims are not protected if Redis loses its data.
// [WithMaxHold] does not apply. [WithTTL] limits how long the name stays
// blocked if the caller dies while waiting.
//
// A token of your own has up to 256 bytes. It must not be "-", and must not
// contain a space, a control character, ":broken", ":done" or ":kept". Without
// [WithOwner], the value of the Redis key is exactly the token.
//
// The errors are those of Acquire. After [ErrUnknown], a token of your own may
// hold the lock, and the library does not delete it in the background. Call
// Claim again, or call [Locker.ReleaseClaim]. Otherwise the name may stay
// locked for ttl. Test for ErrUnknown first, because the error can also match
// [ErrHeld] or [ErrNotReplicated].
//
// With any token, the name can also stay locked for ttl if the process exits
// before the background delete succeeds, or if the network delays a command until
// after its retry and the release.
//
// The error matches [errors.ErrUnsupported] if the Locker has [WithMinHold], if
// you pass a token on Redlock, or if you pass a token on a semaphore that is
// not exactly 36 bytes long.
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

// ReleaseClaim frees name, and grants the lock to the next waiter. If token
// does not hold name, the error matches [ErrLost].
//
// If ctx has already ended, or is cancelled during the call, ReleaseClaim still
// tries for about a second in all.
//
// A token must not claim name again while its release is running, even a cancelled
// one, because the release could end the new claim. If requests can overlap, as when
// a customer hangs up and tries again, give each claim a token of its own.
//
// Unlike [Lock.Release], ReleaseClaim does not keep retrying after it has returned. So
// name may stay locked if Redis stays unreachable, or if ctx's deadline passes during the
// call. It may also stay locked if ctx is cancelled during the call and the connection
// fails, because the delete is then not sent again.
//
// The error matches [ErrUnknown] if any delete got no reply, even if a retry
// then freed the lock. The unanswered delete may still arrive and end a later
// claim, so do not claim name with this token again. It is safe to call
// ReleaseClaim again, and that call returns ErrLost if the first one freed the
// lock.
//
// On Redlock, if the token is a UUID and the delete fails on a minority of the
// nodes, the Locker does retry on those nodes in the background, for its TTL. A
// node that misses all retries refuses this name to everyone until the claim
// expires.
func (l *Locker) ReleaseClaim(ctx context.Context, name, token string) error {
	l.core.watchdog.Busy.Add(1)
	defer l.core.watchdog.Busy.Add(-1)
	c, err := l.newClaimer(context.Background(), name, token, l.opts.ttl)
	if err = cmp.Or(err, schema.CheckToken(token)); err != nil {
		return opError("release", name, err)
	}
	return opError("release", name, releaseDespiteCancel(ctx, c.release))
}
