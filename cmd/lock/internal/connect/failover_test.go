package connect

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func TestTimeoutsFollowTTL(t *testing.T) {
	const s = time.Second
	for ttl, want := range map[time.Duration]struct{ sentinel, other time.Duration }{
		5 * s: {s, s}, 10 * s: {s, s}, 20 * s: {s, 2 * s}, 30 * s: {3 * s / 2, 3 * s}, 200 * s: {5 * s, 5 * s},
	} {
		sentinel := Endpoint{Sentinel: new(redis.FailoverOptions)}
		sentinel.allowFailover(ttl)
		require.Equal(t, want.sentinel, sentinel.Sentinel.ReadTimeout, ttl)
		require.Equal(t, want.other, sentinel.sentinelHandshake.ReadTimeout, ttl)
		cluster := Endpoint{Cluster: new(redis.ClusterOptions)}
		cluster.allowFailover(ttl)
		require.Equal(t, want.other, cluster.Cluster.ReadTimeout, ttl)
	}
}
