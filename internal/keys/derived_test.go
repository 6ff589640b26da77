package keys_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/keys"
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

func TestCounterMatchesFence(t *testing.T) {
	for _, prefix := range combinations(2, awkward...) {
		for _, name := range combinations(2, awkward...)[1:] {
			queue, fence := keys.Around(prefix + name)
			require.Equal(t, fence, keys.Counter(prefix+name, queue))
			require.Equal(t, fence, keys.Counter(prefix+name, keys.Places(queue)))
			if keys.CheckPrefix(prefix) == nil {
				require.Equal(t, keys.Fence(prefix, name), keys.Counter(keys.Turns(prefix, name)))
			}
		}
	}
}

func TestReservedFindsDerivedKeys(t *testing.T) {
	for _, lock := range append(combinations(3, awkward...)[1:], strings.Repeat("{t}fence", 9)) {
		if strings.Contains(lock, "placeslock:") {
			continue // a prefix that ends in a letter is not recognised
		}
		queue, fence := keys.Around(lock)
		for _, key := range []string{queue, fence, keys.Places(queue)} {
			require.True(t, keys.Reserved(key), "%q of %q", key, lock)
		}
	}
	for _, key := range []string{
		"mail:queue", "fence:a", "{app}:queue:mail", "{app}:lock:a:fence", "{app}:geofence:42",
	} {
		require.False(t, keys.Reserved(key), key)
	}
}
