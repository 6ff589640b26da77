package sched_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/sched"
)

func TestCounterWaitReturnsAtZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c sched.Counter
		require.NoError(t, c.Wait(t.Context()), "nothing has begun")
		c.Add(2)
		for i := range 2 {
			time.AfterFunc(time.Duration(i+1)*time.Second, func() { c.Add(-1) })
		}
		start := time.Now()
		require.NoError(t, c.Wait(t.Context()))
		require.Equal(t, 2*time.Second, time.Since(start))
		require.Zero(t, c.Count())
	})
}

func TestCounterWaitObeysContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c sched.Counter
		c.Add(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, c.Wait(ctx), context.DeadlineExceeded)
		require.Equal(t, 1, c.Count())
	})
}
