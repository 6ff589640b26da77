package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/lock/lock"
)

// liveRelease fails the test if it is released under a context that has ended.
type liveRelease struct{ t *testing.T }

func (r liveRelease) Release(ctx context.Context) error {
	assert.NoError(r.t, ctx.Err())
	return nil
}

func TestOverloadCountsHoldersByOutcome(t *testing.T) {
	w := offeredLoad{rate: 100, warmUp: 5 * time.Second, length: 10 * time.Second}
	for name, c := range map[string]struct {
		wait time.Duration
		err  error
		want workRates
	}{
		"granted in time":  {want: workRates{completed: w.rate}},
		"granted too late": {wait: overloadDeadline - overloadWork/2, want: workRates{interrupted: w.rate}},
		"refused":          {err: lock.ErrHeld},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := w.run(t.Context(), []*session{{acquire: func(context.Context, string) (releaser, error) {
				time.Sleep(c.wait)
				return liveRelease{t}, c.err
			}}})
			assert.InDelta(t, c.want.completed, got.completed, c.want.completed/10, name)
			assert.InDelta(t, c.want.interrupted, got.interrupted, c.want.interrupted/10, name)
		})
	}
}
