package integration

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

func TestListAfterPrimaryDied(t *testing.T) {
	c := redistest.StartCluster(t, redistest.Redis7, 3)
	primary := serverOf(t, c, "lock:n")
	replica := addReplica(t, c, primary)
	primary.Kill()
	awaitInfo(t, replica, "role:master")
	l := lock.New(c.Client(t), lock.WithMaxWait(30*time.Second), lock.WithMinHold(time.Hour))
	lk, err := l.Acquire(t.Context(), "n")
	require.NoError(t, err)
	require.NoError(t, lk.Release(t.Context()))
	list := func() (names []string, err error) {
		for info, err := range l.List(t.Context(), "") {
			if err != nil {
				return nil, err
			}
			names = append(names, info.Name)
		}
		return names, nil
	}
	require.EventuallyWithT(t, func(t *assert.CollectT) { // once every node knows
		names, err := list()
		require.NoError(t, err)
		require.Equal(t, []string{"n"}, names)
	}, 15*time.Second, 100*time.Millisecond)

	replica.Kill()
	_, err = list()
	require.Error(t, err, "a shard is missing")
}
