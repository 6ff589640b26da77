package transport_test

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

type (
	hidden  = redis.UniversalClient
	wrapper struct{ redis.UniversalClient }
	private struct {
		name string
		hidden
	}
	concrete struct{ *redis.ClusterClient }
)

func TestUnwrapFollowsExportedFields(t *testing.T) {
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}})
	defer cluster.Close()
	single := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer single.Close()
	unexported := &private{"", cluster}
	for _, c := range []struct{ rdb, inner redis.UniversalClient }{
		{single, single},
		{cluster, cluster},
		{wrapper{cluster}, cluster},
		{&wrapper{cluster}, cluster},
		{&wrapper{wrapper{single}}, single},
		{unexported, unexported},
		{private{"", cluster}, private{"", cluster}}, // unexported fields are not read
		{concrete{cluster}, concrete{cluster}},       // hides no methods
	} {
		require.Equal(t, c.inner, transport.Unwrap(c.rdb), "%T", c.rdb)
	}
}

func TestNewRejectsWrappedRing(t *testing.T) {
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": "127.0.0.1:1"}})
	defer ring.Close()
	require.Panics(t, func() { transport.New(ring) })
	require.Panics(t, func() { transport.New(&private{"", ring}) })
	require.Panics(t, func() { transport.New(private{"", wrapper{ring}}) })
	require.Panics(t, func() { transport.New(&wrapper{ring}) })
	require.Panics(t, func() { transport.New(wrapper{wrapper{ring}}) })
	require.Panics(t, func() { transport.New(struct{ *redis.Ring }{ring}) })
}
