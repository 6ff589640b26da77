package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/transport"
)

// Errors for keys that Break cannot handle.
var (
	errNoExpiry = errors.New(
		"the key never expires, so only its holder or an immediate break can free it")
	errOtherType = errors.New("the key belongs to another library and is not a string")
)

// Break looks up the current holder, or all readers, and breaks only those leases.
// With r.Now it releases the lock on the holder's behalf. It also succeeds if the
// holder has released the lock since the lookup.
func (s *Store) Break(ctx context.Context, r driver.BreakRequest) error {
	return s.BreakIf(ctx, r, func(driver.Info) bool { return true })
}

// BreakIf is Break, but returns ErrNotHeld unless match accepts the holder.
func (s *Store) BreakIf(
	ctx context.Context, r driver.BreakRequest, match func(driver.Info) bool,
) error {
	purpose := ""
	if r.Now {
		purpose = "break:now" // selects the permit of a semaphore
	}
	info, leases, err := s.readInspected(s.runInspect(ctx, purpose, r.Key.Lock))
	switch {
	case err != nil:
		return err
	case !info.Held && !info.Kept, !match(info):
		return driver.ErrNotHeld
	case len(leases) == 1:
		return s.breakLease(ctx, &r, &leases[0].Info, leases[0].token)
	}
	for group := range slices.Chunk(leases, maxGroup) {
		errs := slices.Repeat([]error{driver.ErrUnknown}, len(group)) // stays if a hook calls Goexit
		var wg sync.WaitGroup
		for i := range group {
			wg.Go(func() { errs[i] = s.breakLease(ctx, &r, &group[i].Info, group[i].token) })
		}
		wg.Wait()
		if err := cmp.Or(errs...); err != nil {
			return fmt.Errorf("some of %d readers may have been revoked: %w", len(leases), err)
		}
	}
	return nil
}

// breakLease breaks or releases one lease, and succeeds if that has ended already.
func (s *Store) breakLease(ctx context.Context, r *driver.BreakRequest, info *driver.Info, token string) error {
	switch {
	case token == "":
		return driver.Permanent(errOtherType)
	case r.Now || info.Kept:
		err := ResendOnce(ctx, func(unanswered int) error {
			_, err := s.Release(ctx, driver.ReleaseRequest{Key: r.Key, Token: token, Unanswered: unanswered})
			return err
		})
		if errors.Is(err, driver.ErrLost) {
			return nil
		}
		return err
	case info.Broken:
		return nil
	case info.Remaining < 0:
		return driver.Permanent(errNoExpiry)
	}
	fill := func(m *transport.Message, args []any) []any {
		return append(args, 1, r.Key.Lock, m.Marker(token), r.Reason)
	}
	return ResendOnce(ctx, func(unanswered int) error {
		reply, _, err := s.client.Run(ctx, s.scripts.Break, unanswered, 0, fill)
		if err = s.outcome(err); err == nil && reply != ReplyRefused && reply != ReplyOK {
			err = Unexpected(reply)
		}
		return err
	})
}
