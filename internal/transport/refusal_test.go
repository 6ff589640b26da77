package transport

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRefusalCacheExpiresEachKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c RefusalCache[string]
		c.Add("long", io.EOF, LongRefusal)
		c.Add("short", io.EOF, ShortRefusal)
		require.ErrorIs(t, c.Get("short"), io.EOF)
		require.ErrorIs(t, c.Get("short"), errors.ErrUnsupported)
		require.NoError(t, c.Get("other"))

		time.Sleep(ShortRefusal)
		require.NoError(t, c.Get("short"))
		require.Equal(t, LongRefusal-ShortRefusal, RefusalRemaining(c.Get("long")))

		time.Sleep(LongRefusal - ShortRefusal)
		require.NoError(t, c.Get("long"))
		require.Nil(t, c.entries)
	})
}

func TestRefusalCacheBoundsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c RefusalCache[int]
		for i := range 2 * maxRefusals {
			c.Add(i, io.EOF, ShortRefusal)
			require.True(t, c.Has(i))
		}
		require.Equal(t, maxRefusals, len(c.entries))
		for i := range maxRefusals {
			time.Sleep(ShortRefusal)
			c.Add(i, io.EOF, ShortRefusal)
		}
		require.Equal(t, 1, len(c.entries))
	})
}
