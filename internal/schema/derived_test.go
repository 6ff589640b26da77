package schema_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/schema"
)

// combinations returns every string of up to n parts.
func combinations(n int, parts ...string) []string {
	all := []string{""}
	if n > 0 {
		for _, rest := range combinations(n-1, parts...) {
			for _, part := range parts {
				all = append(all, part+rest)
			}
		}
	}
	return all
}

var awkward = []string{"1", ":", "{", "}", "{t}", "lock:", "queue:", "fence:", ":places"}

func TestFenceKeyOfMatchesFenceKey(t *testing.T) {
	for _, prefix := range combinations(2, awkward...) {
		for _, name := range combinations(2, awkward...)[1:] {
			queue, fence := schema.DerivedKeys(prefix + name)
			require.Equal(t, fence, schema.FenceKeyOf(prefix+name, queue))
			require.Equal(t, fence, schema.FenceKeyOf(prefix+name, schema.SemaphoreQueueKey(queue)))
			if schema.CheckPrefix(prefix) == nil {
				require.Equal(t, schema.FenceKey(prefix, name),
					schema.FenceKeyOf(schema.LockAndQueueKeys(prefix, name)))
			}
		}
	}
}

func TestReservedFindsDerivedKeys(t *testing.T) {
	for _, lock := range append(combinations(3, awkward...)[1:], strings.Repeat("{t}fence", 9)) {
		if strings.Contains(lock, "placeslock:") {
			continue // a prefix that ends in a letter is not recognised
		}
		queue, fence := schema.DerivedKeys(lock)
		for _, key := range []string{queue, fence, schema.SemaphoreQueueKey(queue)} {
			require.True(t, schema.Reserved(key), "%q of %q", key, lock)
		}
	}
	for _, key := range []string{
		"mail:queue", "fence:a", "{app}:queue:mail", "{app}:lock:a:fence", "{app}:geofence:42",
	} {
		require.False(t, schema.Reserved(key), key)
	}
}
