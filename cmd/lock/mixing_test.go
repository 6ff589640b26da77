//go:build linux

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

func TestRunWarnsOfOtherKind(t *testing.T) {
	s := newShell(t)
	flags := map[string]kind{"": plainKind, "-s": readWriteKind, "-x": readWriteKind, "--permits 2": semaphoreKind}
	for first, held := range flags {
		for second, k := range flags {
			if k != held {
				line := "lock run " + first + " j env -u LOCK_HELD lock run " + second + " j true"
				s.expect(line, 0, "j is also in use as a "+held.String())
				assert.Empty(t, s.expect("LOCK_VERBATIM=1 "+line, 0))
			}
		}
	}
	_, queue := schema.LockAndQueueKeys(s.prefix, "awaited")
	require.NoError(t, s.server.Client(t).RPush(t.Context(), queue, "waiter").Err())
	require.NoError(t, s.server.Client(t).Expire(t.Context(), queue, time.Hour).Err())
	s.expect(`lock run -s awaited true`, 0, "also in use as a plain lock")
}

func TestRunWithDocumentedPermissionsIsSilent(t *testing.T) {
	for _, version := range []redistest.Kind{redistest.Redis6, redistest.Redis7} {
		t.Run(string(version), func(t *testing.T) {
			s := newShell(t)
			s.use(redistest.Start(t, version))
			rules := "~" + s.prefix + "lock:* ~" + s.prefix + "queue:* &* +set +get +del +pttl +pexpire +eval " +
				"+evalsha +ping +rpush +lpush +lpop +lpos +lrem +llen +time +publish +client"
			testenv.User(t, s.server, "u", strings.Fields(rules)...)
			require.Empty(t, s.expect(`lock run -s j lock -u u:secret@$ADDR run j true`, 0))
			if version == redistest.Redis7 {
				for _, entry := range testenv.Must(s.server.Client(t).ACLLog(t.Context(), 10).Result()) {
					assert.NotEqual(t, "key", entry.Reason, entry.Object)
				}
			}
			s.expect(`lock run j lock run -s j true`, 0, "also in use")
		})
	}
}
