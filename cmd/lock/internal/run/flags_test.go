package run

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
)

func TestResolveFlagsCapsTTL(t *testing.T) {
	for period, ttl := range map[time.Duration]time.Duration{
		0: 10 * time.Second, time.Minute: 10 * time.Second,
		2 * time.Second: 2 * time.Second, 2*time.Second + 500*time.Microsecond: 2 * time.Second,
	} {
		r := &runner{conn: connect.NewConfig(), gracePeriod: period}
		require.NoError(t, r.resolveFlags())
		require.Equal(t, ttl, r.conn.TTL, period)
		require.Equal(t, ttl/4, r.grace, period)
	}
}

// A run that accepted one of these would connect to the default address, so the checks run in this process.
func TestRunNeedsAddress(t *testing.T) {
	const unset = "unset"
	for _, c := range []struct{ variable, urls, cause string }{
		{unset, "", "REDIS_URL is not set"},
		{"", "", "REDIS_URL is empty"},
		{"redis://", "", "REDIS_URL has no host"},
		{"rediss://:secret@:6379/1", "", "REDIS_URL has no host"},
		{"redis://:26379?master_name=m", "", "REDIS_URL has no host"},
		{"redis://h", ":6379", "--url has no host"},
		{unset, "a:1 :2 c:3", "the --url of node 1 has no host"},
		{"redis://localhost:6379", "", ""},
		{"unix:///run/redis.sock", "", ""},
		{"", "[::1]:6379", ""},
		{unset, "localhost:6379", ""},
	} {
		t.Setenv("REDIS_URL", c.variable)
		if c.variable == unset {
			require.NoError(t, os.Unsetenv("REDIS_URL"))
		}
		r := &runner{conn: connect.NewConfig(), out: &output.Config{Verbatim: true}} // which skips only other checks
		for url := range strings.FieldsSeq(c.urls) {
			require.NoError(t, r.conn.Flags()[0].Set(url))
		}
		err := r.checkMistakes("j")
		if c.cause == "" {
			assert.NoError(t, err, c)
			continue
		}
		require.ErrorContains(t, err, c.cause, c)
		assert.Equal(t, 64, exit.Status(err), c)
		assert.NotContains(t, err.Error(), "secret")
	}
}
