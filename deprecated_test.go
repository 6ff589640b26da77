package lock_test

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
)

func TestDeprecatedAliasesMatchDriver(t *testing.T) {
	require.Equal(t, driver.Key{Lock: "l", Fence: "f"}, lock.Key{Lock: "l", Fence: "f"})
	require.Equal(t,
		[]driver.FenceMode{driver.FenceOff, driver.FenceCounter, driver.FenceClock},
		[]lock.FenceMode{lock.FenceOff, lock.FenceCounter, lock.FenceClock})

	require.True(t, driver.IsPermanent(lock.Permanent(io.EOF)))
	require.True(t, lock.IsPermanent(driver.Permanent(io.EOF)))
	require.False(t, lock.IsPermanent(io.EOF))
	require.ErrorIs(t, lock.Permanent(io.EOF), io.EOF)
	require.NoError(t, lock.Permanent(nil))
}
