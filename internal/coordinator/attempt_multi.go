package coordinator

import (
	"context"
	"errors"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
)

// FirstOfEach makes the first try for each of several locks, if the Store can make them at once for less than one by one. It calls done for each
// that it has made, with what First returns and sets; for the others First is to be called.
func (c *contender) FirstOfEach(ctx context.Context, ws []*Params, done func(i int, l *lease.Lease, left *attempt, err error)) {
	store, ok := c.Store.(driver.Grouper)
	if !ok || len(ws) < 2 {
		return
	}
	ctx, cancel := ws[0].FirstTry(ctx)
	defer cancel()
	asks, told := make([]driver.AcquireRequest, len(ws)), make([]bool, len(ws))
	for i, w := range ws {
		a := c.attempt(w)
		asks[i] = a.ask()
	}
	sent := lease.Now()
	answered := func(i int, reply driver.AcquireReply, err error) {
		if told[i] = true; errors.Is(err, errors.ErrUnsupported) {
			return
		}
		a := c.attempt(ws[i])
		a.request = asks[i]
		a.request.WantHolder, a.request.Resent = true, true
		l, err := a.answered(ctx, &asks[i], sent, &reply, err)
		if err != nil {
			done(i, nil, a.kept(), err)
		} else {
			done(i, l, nil, nil)
		}
	}
	defer func() {
		for i := range told {
			if !told[i] { // the Store has panicked: nothing is known of what was sent
				answered(i, driver.AcquireReply{}, driver.ErrUnknown)
			}
		}
	}()
	store.AcquireEach(ctx, asks, answered)
}
