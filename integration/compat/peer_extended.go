//go:build !release_9b5a38d

package compat

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/semaphore"
)

var sentinels = map[string]error{
	"ErrBroken": lock.ErrBroken,
	"ErrDone":   lock.ErrDone,
	"ErrHeld":   lock.ErrHeld,
	"ErrLost":   lock.ErrLost,
	"ErrPlaces": semaphore.ErrPlaces,
	"ErrStale":  lock.ErrStale,
}

func newLocker(rdb redis.UniversalClient, cfg config, opts []lock.Option) *lock.Locker {
	opts = append(opts, lock.WithOwner(cfg.Owner))
	if cfg.Permits > 0 {
		return semaphore.New(rdb, cfg.Permits, opts...)
	}
	return lock.New(rdb, opts...)
}

// callExtended makes the calls that release 9b5a38d lacks.
func (p *peer) callExtended(ctx context.Context, req request) (rep reply, err error) {
	switch req.Op {
	case "Inspect":
		rep.Info, err = p.inspect(ctx)
	case "Break":
		err = p.locker.Break(ctx, lockName, req.Reason)
	case "BreakNow":
		err = p.locker.BreakNow(ctx, lockName)
	case "RaiseFence":
		err = p.locker.RaiseFence(ctx, lockName, req.Fence)
	case "TryOnce":
		err = p.locker.TryOnce(ctx, lockName, ttl, func(context.Context) error {
			rep.Ran = true
			return nil
		})
	case "Handover":
		rep.Ticket, err = p.held.Handover(ctx)
	case "Resume":
		rep, err = p.hold(p.locker.Resume(ctx, req.Ticket))
	case "ReleaseTicket":
		err = p.locker.ReleaseTicket(ctx, req.Ticket)
	case "Resize":
		err = semaphore.Resize(ctx, p.nodes[0], p.locker.Key(lockName), req.Permits)
	default:
		err = errors.ErrUnsupported
	}
	return rep, err
}

func (p *peer) inspect(ctx context.Context) (info, error) {
	i, err := p.locker.Inspect(ctx, lockName)
	result := info{
		Held: i.Held, Foreign: i.Foreign, Kept: i.Kept, Broken: i.Broken,
		Owner: i.Owner, Reason: i.Reason,
	}
	for _, waiter := range i.Waiters {
		result.Waiters = append(result.Waiters, waiter.Owner)
	}
	return result, err
}
