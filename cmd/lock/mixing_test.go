//go:build linux

package main

import (
	"os"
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
				"+evalsha +ping +info +rpush +lpush +lpop +lpos +lrem +llen +time +publish +client"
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

func TestRunNestedWithNoWait(t *testing.T) {
	s := newShell(t)
	s.expect(`lock run -s j lock run -n -s j true`, 0, "an enclosing lock run")
	assert.Empty(t, s.expect(`lock run --permits 2 j lock run -n --permits 2 j true`, 0))
}

func TestRunWarningToFullPipeDoesNotBlock(t *testing.T) {
	for name, inner := range map[string]string{"other kind": "lock run j", "nested": "lock run -s j"} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			r, w, err := os.Pipe()
			require.NoError(t, err)
			defer r.Close()
			defer w.Close()
			require.NoError(t, w.SetWriteDeadline(time.Now().Add(time.Second)))
			_, err = w.Write(make([]byte, 4<<20))
			require.ErrorIs(t, err, os.ErrDeadlineExceeded)
			c := s.command("lock run -s j " + inner + " touch ran")
			c.Stderr = w
			require.NoError(t, c.Run())
			require.FileExists(t, s.path("ran"))
		})
	}
}
