package refusal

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
		var c Cache[string]
		c.Add("long", io.EOF, Long)
		c.Add("short", io.EOF, Short)
		require.ErrorIs(t, c.Get("short"), io.EOF)
		require.ErrorIs(t, c.Get("short"), errors.ErrUnsupported)
		require.NoError(t, c.Get("other"))

		time.Sleep(Short)
		require.NoError(t, c.Get("short"))
		require.Equal(t, Long-Short, Remaining(c.Get("long")))

		time.Sleep(Long - Short)
		require.NoError(t, c.Get("long"))
		require.Nil(t, c.entries)
	})
}

func TestRefusalCacheBoundsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Cache[int]
		for i := range 2 * maxEntries {
			c.Add(i, io.EOF, Short)
			require.True(t, c.Has(i))
		}
		require.Equal(t, maxEntries, len(c.entries))
		for i := range maxEntries {
			time.Sleep(Short)
			c.Add(i, io.EOF, Short)
		}
		require.Equal(t, 1, len(c.entries))
	})
}
