package transport

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func TestVersionKeepsHooks(t *testing.T) {
	for version, want := range map[string]bool{
		"": false, "9.7.3": false, "9.23.0": false, "9.24.0": false,
		"9.24.1": true, "9.25.0-beta.1": true, "9.100.0": true, redis.Version(): true,
	} {
		require.Equal(t, want, versionKeepsHooks(version), version)
	}
}

// None of these clients connects.
func TestSharesPoolOnlyWithClones(t *testing.T) {
	var clients []*redis.Client
	for _, protocol := range []int{2, 2, 3, 3} {
		clients = append(clients,
			redis.NewClient(&redis.Options{Protocol: protocol}),
			redis.NewFailoverClient(&redis.FailoverOptions{Protocol: protocol}))
	}
	for i, a := range clients {
		defer a.Close()
		for j, b := range clients {
			clone := b.WithTimeout(time.Second).WithTimeout(time.Minute)
			require.Equal(t, i == j, New(a).SharesPool(New(clone)), "clients %d and %d", i, j)
		}
	}
}
