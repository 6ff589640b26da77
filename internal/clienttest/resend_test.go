package clienttest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestAdminAfterClosedConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		lk := testenv.Acquire(t, w.Direct(t), "n")
		for _, command := range []redistest.Match{
			testenv.Runs("inspect"), testenv.Runs("break"), testenv.Runs("pass"), redistest.Cmd("SCAN"),
		} {
			w.Proxy.On(command, redistest.DropReply()).Times(1)
		}
		require.NoError(t, l.Break(ctx, "n", ""))
		var broken []bool
		for info, err := range l.List(ctx, "") {
			require.NoError(t, err)
			broken = append(broken, info.Broken)
		}
		require.Equal(t, []bool{true}, broken)
		require.NoError(t, l.BreakNow(ctx, "n"))
		require.ErrorIs(t, lk.Release(ctx), lock.ErrLost)
	})
}
