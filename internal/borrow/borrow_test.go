package borrow

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/internal/observe"
)

type key int

// detached returns the Context that a caller with a value for key(0) leaves behind.
func detached(t *testing.T, keys *Keys, value string) (c *Context) {
	contexttest.Call(context.WithValue(t.Context(), key(0), value), t, func(ctx context.Context) {
		c = New(ctx, keys)
		c.Detach()
	})
	return c
}

func TestDetachCopiesValuesOfKnownKeys(t *testing.T) {
	var keys Keys
	first := New(context.WithValue(t.Context(), key(0), "a"), &keys)
	first.Detach()
	require.Equal(t, "a", first.Value(key(0)), "an unknown key is read from the caller's context")
	require.Nil(t, first.Value(key(1)))
	b, c := detached(t, &keys, "b"), detached(t, &keys, "c")
	require.Equal(t, "b", b.Value(key(0)))
	require.Equal(t, "c", c.Value(key(0)))
	require.Nil(t, c.Value(key(1)))
}

func TestKeysForgetOldestAtLimit(t *testing.T) {
	var keys Keys
	for i := range maxKeys {
		keys.add(key(i))
	}
	require.Equal(t, "a", detached(t, &keys, "a").Value(key(0)))
	keys.add(key(maxKeys))
	require.Len(t, keys.all(), maxKeys)
	require.NotContains(t, keys.all(), key(0))
}

func TestValueAcceptsAnyKey(t *testing.T) {
	c := New(t.Context(), new(Keys))
	for range 2 {
		require.Nil(t, c.Value([]int{1}))
		require.Nil(t, c.Value(nil))
		c.Detach()
	}
}

func TestDetachKeepsDeadlineAndPurpose(t *testing.T) {
	want := time.Now().Add(time.Hour)
	ctx, cancel := context.WithDeadline(observe.CleanupContext, want)
	defer cancel()
	c := New(ctx, new(Keys))
	c.Detach()
	got, _ := c.Deadline()
	require.Equal(t, want, got)
	require.Equal(t, "clean-up", observe.PurposeOf(c))
}
